//! Pagination of tokens, roles and tenants. A page continues after the last name of the previous one. So the server
//! stores nothing between two pages, and an item that exists all the time is returned exactly once.

use serde::Serialize;

use super::requests::{AccessRequest, AccessResult, RoleInfo};
use crate::error::{Code, Error, Result};

impl AccessResult {
    /// The operation that returns this list; `None` for a new token.
    pub fn list_request(&self) -> Option<AccessRequest> {
        match self {
            AccessResult::Issued(_) => None,
            AccessResult::Tokens(_) => Some(AccessRequest::Tokens {}),
            AccessResult::Roles(_) => Some(AccessRequest::Roles {}),
            AccessResult::Tenants(_) => Some(AccessRequest::Tenants {}),
        }
    }

    /// Returns the items after the one with the name `last_name`.
    pub fn skip_past_name(self, last_name: &str) -> AccessResult {
        match self {
            AccessResult::Issued(token) => AccessResult::Issued(token),
            AccessResult::Tokens(mut tokens) => {
                tokens.retain(|token| token.name.as_str() > last_name);
                AccessResult::Tokens(tokens)
            }
            AccessResult::Roles(roles) => AccessResult::Roles(roles_after(roles, last_name)),
            AccessResult::Tenants(mut tenants) => {
                tenants.retain(|tenant| tenant.name.as_str() > last_name);
                AccessResult::Tenants(tenants)
            }
        }
    }

    /// Shortens the list to `items_max` items, and to fewer if their JSON has more than `bytes_max` bytes. At least
    /// one item remains. Returns the name of the last one if others were removed.
    pub fn truncate_to_page(&mut self, items_max: usize, bytes_max: usize) -> Option<String> {
        match self {
            AccessResult::Issued(_) => None,
            AccessResult::Tokens(tokens) => {
                let is_truncated = truncate_page(tokens, items_max, bytes_max);
                tokens.last().filter(|_| is_truncated).map(|last| last.name.clone())
            }
            AccessResult::Roles(roles) => {
                let is_truncated = truncate_page(roles, items_max, bytes_max);
                roles.last().filter(|_| is_truncated).map(|last| last.name.clone())
            }
            AccessResult::Tenants(tenants) => {
                let is_truncated = truncate_page(tenants, items_max, bytes_max);
                tenants.last().filter(|_| is_truncated).map(|last| last.name.clone())
            }
        }
    }

    /// Appends the next page of the same list.
    pub fn append(&mut self, next: AccessResult) -> Result<()> {
        match (self, next) {
            (AccessResult::Tokens(tokens), AccessResult::Tokens(next)) => tokens.extend(next),
            (AccessResult::Roles(roles), AccessResult::Roles(next)) => roles.extend(next),
            (AccessResult::Tenants(tenants), AccessResult::Tenants(next)) => tenants.extend(next),
            _ => {
                let detail = "the server returned a part of another list";
                return Err(Error::new(Code::Internal, detail));
            }
        }
        Ok(())
    }
}

/// The built-in roles come first, in an order of their own. No other role can have one of their names.
fn roles_after(mut roles: Vec<RoleInfo>, last_name: &str) -> Vec<RoleInfo> {
    match roles.iter().position(|role| role.built_in && role.name == last_name) {
        Some(position) => roles.split_off(position + 1),
        None => {
            roles.retain(|role| !role.built_in && role.name.as_str() > last_name);
            roles
        }
    }
}

/// Shortens `list` as [`AccessResult::truncate_to_page`] does. Returns whether items were removed.
fn truncate_page<T: Serialize>(list: &mut Vec<T>, items_max: usize, bytes_max: usize) -> bool {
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
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::access::BUILT_IN_ROLES;

    fn role(name: &str, built_in: bool) -> RoleInfo {
        RoleInfo { name: name.to_owned(), grants: Vec::new(), built_in }
    }

    /// The built-in roles, and then two others.
    fn roles() -> AccessResult {
        let built_in = BUILT_IN_ROLES.iter().map(|(name, _, _)| role(name, true));
        AccessResult::Roles(built_in.chain([role("a", false), role("z", false)]).collect())
    }

    #[test]
    fn the_parts_of_a_list_contain_each_item_once() {
        let item_bytes = serde_json::to_string(&role("reader", true)).unwrap().len() + 1;
        for (items_max, bytes_max) in
            [(1, usize::MAX), (3, usize::MAX), (99, 2 * item_bytes), (99, 0)]
        {
            let mut merged = roles();
            let mut last_name = merged.truncate_to_page(items_max, bytes_max);
            let mut page_count = 1;
            while let Some(name) = last_name {
                let mut page = roles().skip_past_name(&name);
                last_name = page.truncate_to_page(items_max, bytes_max);
                merged.append(page).unwrap();
                page_count += 1;
            }
            assert_eq!(merged, roles(), "{items_max} {bytes_max}");
            assert!(page_count > 2, "{items_max} {bytes_max}: {page_count}");
        }
        assert_eq!(roles().truncate_to_page(99, usize::MAX), None);
    }

    #[test]
    fn a_part_of_another_list_is_refused() {
        assert_eq!(
            roles().append(AccessResult::Tokens(Vec::new())).unwrap_err().code(),
            Code::Internal
        );
        assert_eq!(roles().list_request(), Some(AccessRequest::Roles {}));
    }
}
