//! Pagination of tokens, roles and tenants. A page continues after the last name of the previous one. So the server
//! stores nothing between two pages, and an item that exists all the time is returned exactly once.

use serde::Serialize;

use super::acts::{AccessRequest, Answer, RoleInfo};
use crate::error::{Code, Error, Result};

impl Answer {
    /// The operation that returns this list; `None` for a new token.
    pub fn list(&self) -> Option<AccessRequest> {
        match self {
            Answer::Issued(_) => None,
            Answer::Tokens(_) => Some(AccessRequest::Tokens {}),
            Answer::Roles(_) => Some(AccessRequest::Roles {}),
            Answer::Tenants(_) => Some(AccessRequest::Tenants {}),
        }
    }

    /// Returns the items after the one with the name `last`.
    pub fn after(self, last: &str) -> Answer {
        match self {
            Answer::Issued(token) => Answer::Issued(token),
            Answer::Tokens(mut tokens) => {
                tokens.retain(|token| token.name.as_str() > last);
                Answer::Tokens(tokens)
            }
            Answer::Roles(roles) => Answer::Roles(roles_after(roles, last)),
            Answer::Tenants(mut tenants) => {
                tenants.retain(|tenant| tenant.name.as_str() > last);
                Answer::Tenants(tenants)
            }
        }
    }

    /// Shortens the list to `items_max` items, and to fewer if their JSON has more than `bytes_max` bytes. At least
    /// one item remains. Returns the name of the last one if others were removed.
    pub fn shorten(&mut self, items_max: usize, bytes_max: usize) -> Option<String> {
        match self {
            Answer::Issued(_) => None,
            Answer::Tokens(tokens) => {
                let is_shorter = shorten(tokens, items_max, bytes_max);
                tokens.last().filter(|_| is_shorter).map(|last| last.name.clone())
            }
            Answer::Roles(roles) => {
                let is_shorter = shorten(roles, items_max, bytes_max);
                roles.last().filter(|_| is_shorter).map(|last| last.name.clone())
            }
            Answer::Tenants(tenants) => {
                let is_shorter = shorten(tenants, items_max, bytes_max);
                tenants.last().filter(|_| is_shorter).map(|last| last.name.clone())
            }
        }
    }

    /// Appends the next page of the same list.
    pub fn append(&mut self, next: Answer) -> Result<()> {
        match (self, next) {
            (Answer::Tokens(tokens), Answer::Tokens(next)) => tokens.extend(next),
            (Answer::Roles(roles), Answer::Roles(next)) => roles.extend(next),
            (Answer::Tenants(tenants), Answer::Tenants(next)) => tenants.extend(next),
            _ => {
                let detail = "the server returned a part of another list";
                return Err(Error::new(Code::Internal, detail));
            }
        }
        Ok(())
    }
}

/// The built-in roles come first, in an order of their own. No other role can have one of their names.
fn roles_after(mut roles: Vec<RoleInfo>, last: &str) -> Vec<RoleInfo> {
    match roles.iter().position(|role| role.built_in && role.name == last) {
        Some(place) => roles.split_off(place + 1),
        None => {
            roles.retain(|role| !role.built_in && role.name.as_str() > last);
            roles
        }
    }
}

/// Shortens `list` as [`AccessResponse::shorten`] does. Returns whether items were removed.
fn shorten<T: Serialize>(list: &mut Vec<T>, items_max: usize, bytes_max: usize) -> bool {
    let mut bytes = 0;
    let fitting = list.iter().take(items_max).take_while(|item| {
        let json = serde_json::to_string(item).expect("strings and numbers always serialize");
        bytes += json.len() + 1;
        bytes <= bytes_max
    });
    let kept = fitting.count().max(1);
    let is_shorter = kept < list.len();
    list.truncate(kept);
    is_shorter
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;
    use crate::access::BUILT_IN;

    fn role(name: &str, built_in: bool) -> RoleInfo {
        RoleInfo { name: name.to_owned(), grants: Vec::new(), built_in }
    }

    /// The built-in roles, and then two others.
    fn roles() -> Answer {
        let built_in = BUILT_IN.iter().map(|(name, _, _)| role(name, true));
        Answer::Roles(built_in.chain([role("a", false), role("z", false)]).collect())
    }

    #[test]
    fn the_parts_of_a_list_contain_each_item_once() {
        let one = serde_json::to_string(&role("reader", true)).unwrap().len() + 1;
        for (items_max, bytes_max) in [(1, usize::MAX), (3, usize::MAX), (99, 2 * one), (99, 0)] {
            let mut whole = roles();
            let mut last = whole.shorten(items_max, bytes_max);
            let mut parts = 1;
            while let Some(name) = last {
                let mut part = roles().after(&name);
                last = part.shorten(items_max, bytes_max);
                whole.append(part).unwrap();
                parts += 1;
            }
            assert_eq!(whole, roles(), "{items_max} {bytes_max}");
            assert!(parts > 2, "{items_max} {bytes_max}: {parts}");
        }
        assert_eq!(roles().shorten(99, usize::MAX), None);
    }

    #[test]
    fn a_part_of_another_list_is_refused() {
        assert_eq!(roles().append(Answer::Tokens(Vec::new())).unwrap_err().code(), Code::Internal);
        assert_eq!(roles().list(), Some(AccessRequest::Roles {}));
    }
}
