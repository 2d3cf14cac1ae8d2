//! The API key or token in the environment variable `WEIR_KEY`, for the server and its clients.

/// The value cannot be sent as a bearer token. The message does not quote it.
#[derive(Debug, thiserror::Error)]
#[error(
    "WEIR_KEY is not a key: expected printable ASCII characters without spaces or commas\n\
     hint: set it to the key alone, without `Bearer`"
)]
pub(crate) struct MalformedKey;

/// Returns the value without the whitespace around it, such as the final newline of a secret that
/// was made from a file. Returns `None` if the variable is unset or empty.
///
/// # Errors
/// Fails if the value is blank, or cannot be a bearer token. That must not count as absent, which
/// would turn off the server's authentication.
pub(crate) fn read() -> Result<Option<String>, MalformedKey> {
    let Some(value) = std::env::var_os("WEIR_KEY").filter(|value| !value.is_empty()) else {
        return Ok(None);
    };

    let key = value.to_str().ok_or(MalformedKey)?.trim();
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b',';
    if key.is_empty() || !key.bytes().all(is_allowed) {
        return Err(MalformedKey);
    }
    Ok(Some(key.to_owned()))
}

/// Returns whether the variable exists, even if it is empty.
pub(crate) fn is_set() -> bool {
    std::env::var_os("WEIR_KEY").is_some()
}
