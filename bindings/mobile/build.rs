//! Configures the linker for Linux and Android.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let target_os = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if target_os == "linux" || target_os == "android" {
        // JNA unloads the library when its class loader is collected, but threads of the engine can still run.
        link_with_keyword("nodelete");
    }
    if target_os == "android" {
        // Google Play requires pages of 16 KB. Only newer NDKs use them by default.
        link_with_keyword("max-page-size=16384");
    }
}

/// Passes `-z keyword`. A compiler passes this form on to its linker, and a linker accepts it too.
fn link_with_keyword(keyword: &str) {
    println!("cargo:rustc-cdylib-link-arg=-z");
    println!("cargo:rustc-cdylib-link-arg={keyword}");
}
