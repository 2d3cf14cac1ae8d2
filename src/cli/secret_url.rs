//! The check that a URL with a password comes from a variable, and not from a flag.

/// Rejects a `url` with credentials that was given with `flag`, rather than in its `variable`.
pub(super) fn check(flag: &str, variable: &str, url: Option<&str>) -> Result<(), String> {
    let from_flag = url.filter(|url| !std::env::var(variable).is_ok_and(|value| value == *url));
    // The URL is not parsed, because a password with a `/` or `#` would hide its own `@`.
    let has_credentials =
        |(_, rest): (&str, &str)| rest.contains('@') || rest.contains("password=");
    if from_flag.and_then(|url| url.split_once("://")).is_some_and(has_credentials) {
        return Err(format!(
            "the URL of {flag} has credentials, and every account of the machine can read the \
             arguments of a process\nhint: pass the URL in the environment variable {variable}, and \
             percent-encode any `/`, `#`, `?` or `@` in the password"
        ));
    }
    Ok(())
}
