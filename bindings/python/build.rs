//! Tells the linker of macOS that the symbols of Python come from the interpreter that loads the library.

fn main() {
    pyo3_build_config::add_extension_module_link_args();
}
