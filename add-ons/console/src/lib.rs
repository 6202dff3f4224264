//! The parts of the console that need no network. The server and the command wire them up.
//!
//! | module | purpose |
//! |---|---|
//! | [`pages`] | the built files of `add-ons/console/web/`, and the rules under which browsers run them |
//! | [`tickets`] | how `blockdb ui` gives one browser access, without a token in an address |
//! | [`trust`] | what protects a collection and what is missing, in plain words |
//! | [`inclusion`] | the path from a record to the root of its tree, for drawing |
//! | [`demo`] | the made-up company of `blockdb demo --ui` |

pub mod demo;
pub mod inclusion;
pub mod pages;
pub mod tickets;
pub mod trust;
