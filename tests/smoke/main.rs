//! One short story for each subject, on real processes. The programs `clusters`, `deploy` and `chaos` go into depth.

#[cfg(test)]
mod finding;
#[cfg(test)]
mod importing;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod operating;
#[cfg(test)]
mod writing;
