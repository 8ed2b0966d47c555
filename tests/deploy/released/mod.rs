//! Programs that were written for a release work with every later one.

mod components;
mod encodings;
mod interface;
mod programs;
