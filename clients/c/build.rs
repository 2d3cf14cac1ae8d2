//! Gives the shared library the name under which `install` installs it.

fn main() {
    let version = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
    let option = match std::env::var("CARGO_CFG_TARGET_OS").as_deref() {
        Ok("linux") => format!("-soname,libweir.so.{version}"),
        Ok("macos") => format!("-install_name,@rpath/libweir.{version}.dylib"),
        _ => return,
    };
    println!("cargo::rustc-link-arg-cdylib=-Wl,{option}");
}
