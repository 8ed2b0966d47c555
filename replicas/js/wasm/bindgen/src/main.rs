//! `skerry-js-bindgen MODULE FOLDER NAME` does the work of `wasm-bindgen --target web`. Built here, it always has the version
//! of the macro.

use std::error::Error;

use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [module, folder, name] = &arguments[..] else { return Err("expected MODULE FOLDER NAME".into()) };
    let mut bindgen = Bindgen::new();
    bindgen.input_path(module).out_name(name).typescript(true).omit_default_module_path(true).demangle(false);
    Ok(bindgen.remove_producers_section(true).web(true)?.generate(folder)?)
}
