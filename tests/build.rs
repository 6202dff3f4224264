//! Tells the suites whether they are optimised.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let profile = std::env::var("PROFILE").expect("cargo sets it");
    println!("cargo::rustc-env=BLOCKDB_PROFILE={profile}");
}
