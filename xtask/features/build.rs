//! Cargo ignores the build dependencies of a package without this file.

fn main() {
    println!("cargo:rerun-if-changed=../build.rs");
}
