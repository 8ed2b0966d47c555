//! Programs that were written for a release work with every later one.

mod components;
mod interface;
mod programs;
