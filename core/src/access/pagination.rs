//! Pagination of tokens, roles and tenants. A page continues after the last name of the previous one. So the server
//! stores nothing between two pages, and an item that exists all the time is returned exactly once.

use serde::Serialize;

use super::management::{AccessRequest, AccessResponse, RoleInfo};
use crate::error::{Code, Error, Result};

impl AccessResponse {
    /// The operation that returns this list; `None` for a new token.
    pub fn list(&self) -> Option<AccessRequest> {
        match self {
            AccessResponse::Issued(_) => None,
            AccessResponse::Tokens(_) => Some(AccessRequest::Tokens {}),
            AccessResponse::Roles(_) => Some(AccessRequest::Roles {}),
            AccessResponse::Tenants(_) => Some(AccessRequest::Tenants {}),
        }
    }

    /// Returns the items after the one with the name `last`.
    pub fn after(self, last: &str) -> AccessResponse {
        match self {
            AccessResponse::Issued(token) => AccessResponse::Issued(token),
            AccessResponse::Tokens(mut tokens) => {
                tokens.retain(|token| token.name.as_str() > last);
                AccessResponse::Tokens(tokens)
            }
            AccessResponse::Roles(roles) => AccessResponse::Roles(roles_after(roles, last)),
            AccessResponse::Tenants(mut tenants) => {
                tenants.retain(|tenant| tenant.name.as_str() > last);
                AccessResponse::Tenants(tenants)
            }
        }
    }

    /// Shortens the list to `items_max` items, and to fewer if their JSON has more than `bytes_max` bytes. At least
    /// one item remains. Returns the name of the last one if others were removed.
    pub fn shorten(&mut self, items_max: usize, bytes_max: usize) -> Option<String> {
        match self {
            AccessResponse::Issued(_) => None,
            AccessResponse::Tokens(tokens) => {
                let is_truncated = shorten(tokens, items_max, bytes_max);
                tokens.last().filter(|_| is_truncated).map(|last| last.name.clone())
            }
            AccessResponse::Roles(roles) => {
                let is_truncated = shorten(roles, items_max, bytes_max);
                roles.last().filter(|_| is_truncated).map(|last| last.name.clone())
            }
            AccessResponse::Tenants(tenants) => {
                let is_truncated = shorten(tenants, items_max, bytes_max);
                tenants.last().filter(|_| is_truncated).map(|last| last.name.clone())
            }
        }
    }

    /// Appends the next page of the same list.
    pub fn append(&mut self, next: AccessResponse) -> Result<()> {
        match (self, next) {
            (AccessResponse::Tokens(tokens), AccessResponse::Tokens(next)) => tokens.extend(next),
            (AccessResponse::Roles(roles), AccessResponse::Roles(next)) => roles.extend(next),
            (AccessResponse::Tenants(tenants), AccessResponse::Tenants(next)) => {
                tenants.extend(next)
            }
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
        Some(position) => roles.split_off(position + 1),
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
    let keep_count = fitting.count().max(1);
    let is_truncated = keep_count < list.len();
    list.truncate(keep_count);
    is_truncated
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;
    use crate::access::BUILT_IN_ROLES;

    fn role(name: &str, built_in: bool) -> RoleInfo {
        RoleInfo { name: name.to_owned(), grants: Vec::new(), built_in }
    }

    /// The built-in roles, and then two others.
    fn roles() -> AccessResponse {
        let built_in = BUILT_IN_ROLES.iter().map(|(name, _, _)| role(name, true));
        AccessResponse::Roles(built_in.chain([role("a", false), role("z", false)]).collect())
    }

    #[test]
    fn the_parts_of_a_list_contain_each_item_once() {
        let item_bytes = serde_json::to_string(&role("reader", true)).unwrap().len() + 1;
        for (items_max, bytes_max) in
            [(1, usize::MAX), (3, usize::MAX), (99, 2 * item_bytes), (99, 0)]
        {
            let mut merged = roles();
            let mut last = merged.shorten(items_max, bytes_max);
            let mut parts = 1;
            while let Some(name) = last {
                let mut part = roles().after(&name);
                last = part.shorten(items_max, bytes_max);
                merged.append(part).unwrap();
                parts += 1;
            }
            assert_eq!(merged, roles(), "{items_max} {bytes_max}");
            assert!(parts > 2, "{items_max} {bytes_max}: {parts}");
        }
        assert_eq!(roles().shorten(99, usize::MAX), None);
    }

    #[test]
    fn a_part_of_another_list_is_refused() {
        assert_eq!(
            roles().append(AccessResponse::Tokens(Vec::new())).unwrap_err().code(),
            Code::Internal
        );
        assert_eq!(roles().list(), Some(AccessRequest::Roles {}));
    }
}
