//! Divides lists into pages. Clients that do not ask for pages get the whole list. Items are read while the response
//! is sent, so a long list is never in memory as a whole.

use blockdb::Result;
use blockdb::unstable::limits::RESPONSE_BYTES_MAX;
use serde_json::json;

use super::call::HttpCall;
use super::route::HttpResult;
use super::stream;
use crate::app::App;

/// Limits the part of a list that one response contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimits {
    /// Maximum number of items.
    pub items_max: usize,
    /// Maximum size of the items as JSON. A single item can be larger.
    pub bytes_max: usize,
    /// Whether the response has the field `next_cursor`.
    pub is_paginated: bool,
}

impl PageLimits {
    /// The whole list, of any length.
    pub const UNLIMITED: PageLimits =
        PageLimits { items_max: usize::MAX, bytes_max: usize::MAX, is_paginated: false };

    /// A page, with the number of items that the client asks for, or the default.
    pub fn single_page(call: &HttpCall) -> Result<PageLimits> {
        let items_max = call.page_limit()? as usize;
        Ok(PageLimits { items_max, bytes_max: RESPONSE_BYTES_MAX, is_paginated: true })
    }

    /// A page if the client sends `limit` or `cursor`, and the whole list otherwise.
    pub fn from_call(call: &HttpCall) -> Result<PageLimits> {
        match call.query_param("limit").is_some() || call.query_param("cursor").is_some() {
            true => PageLimits::single_page(call),
            false => Ok(PageLimits::UNLIMITED),
        }
    }

    /// Sends this part of the list that `open_list` returns, in the field `name`.
    pub async fn send_list<I>(
        self,
        call: &HttpCall,
        name: &'static str,
        open_list: impl FnOnce(&App) -> Result<I> + Send + 'static,
    ) -> HttpResult
    where
        I: Iterator<Item = Result<ListItem>> + Send + 'static,
    {
        stream::json_response(call, move |app| {
            Ok(self.json_fragments(format!("{{\"{name}\":"), open_list(app)?))
        })
        .await
    }

    /// Returns the texts that together are a JSON object. `prefix` is its text before the list.
    pub fn json_fragments(
        self,
        prefix: String,
        mut items: impl Iterator<Item = Result<ListItem>>,
    ) -> impl Iterator<Item = Result<String>> {
        let mut separator = prefix + "[";
        let mut is_complete = false;
        let mut count = 0;
        let mut bytes = 0;
        let mut cursor = None;
        std::iter::from_fn(move || {
            if is_complete {
                return None;
            }
            let next = match items.next().transpose() {
                Ok(next) => next,
                Err(error) => {
                    is_complete = true;
                    return Some(Err(error));
                }
            };
            let has_more = next.is_some();
            let fits = |item: &ListItem| {
                count < self.items_max && (count == 0 || bytes + item.text.len() <= self.bytes_max)
            };
            if let Some(item) = next.filter(fits) {
                count += 1;
                bytes += item.text.len();
                cursor = Some(item.cursor);
                return Some(Ok(std::mem::replace(&mut separator, ",".to_owned()) + &item.text));
            }
            is_complete = true;
            let prefix = if count == 0 { std::mem::take(&mut separator) } else { String::new() };
            let next_cursor = match self.is_paginated {
                true => format!(",\"next_cursor\":{}", json!(cursor.take().filter(|_| has_more))),
                false => String::new(),
            };
            Some(Ok(format!("{prefix}]{next_cursor}}}")))
        })
    }
}

/// An item of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListItem {
    /// The item as JSON.
    pub text: String,
    /// The cursor of the page after this item. Empty in lists that have no pages.
    pub cursor: String,
}

#[cfg(test)]
mod tests {
    use blockdb::Error;

    use super::*;

    fn items(lengths: &[usize]) -> impl Iterator<Item = Result<ListItem>> {
        let item = |(index, length): (usize, &usize)| {
            Ok(ListItem { text: "7".repeat(*length), cursor: format!("c{index}") })
        };
        lengths.iter().enumerate().map(item).collect::<Vec<_>>().into_iter()
    }

    /// Returns how many items of these lengths a part has, and the cursor of the next one.
    fn page_size_and_cursor(limits: PageLimits, lengths: &[usize]) -> (usize, Option<String>) {
        let texts = limits.json_fragments("{\"items\":".to_owned(), items(lengths));
        let text: Result<String> = texts.collect();
        let parsed: serde_json::Value = serde_json::from_str(&text.unwrap()).unwrap();
        assert_eq!(parsed.get("next_cursor").is_some(), limits.is_paginated);
        let cursor = parsed["next_cursor"].as_str().map(str::to_owned);
        (parsed["items"].as_array().unwrap().len(), cursor)
    }

    #[test]
    fn a_page_ends_before_the_item_that_does_not_fit() {
        let limits = PageLimits { items_max: 3, bytes_max: 10, is_paginated: true };
        let cursor = |text: &str| Some(text.to_owned());
        assert_eq!(page_size_and_cursor(limits, &[]), (0, None));
        assert_eq!(page_size_and_cursor(limits, &[1, 1, 1]), (3, None));
        assert_eq!(page_size_and_cursor(limits, &[1, 1, 1, 1]), (3, cursor("c2")));
        assert_eq!(page_size_and_cursor(limits, &[5, 5, 1]), (2, cursor("c1")));
        assert_eq!(page_size_and_cursor(limits, &[15, 1]), (1, cursor("c0")));
    }

    #[test]
    fn a_whole_list_has_no_limit_and_no_cursor() {
        assert_eq!(page_size_and_cursor(PageLimits::UNLIMITED, &[15; 2000]), (2000, None));
        assert_eq!(page_size_and_cursor(PageLimits::UNLIMITED, &[]), (0, None));
    }

    #[test]
    fn a_list_ends_with_its_first_error() {
        let items = items(&[1]).chain([Err(Error::invalid("no"))]).chain(items(&[1]));
        let mut texts = PageLimits::UNLIMITED.json_fragments(String::new(), items);
        assert_eq!(texts.next().unwrap().unwrap(), "[7");
        assert_eq!(texts.next().unwrap().unwrap_err().detail(), "no");
        assert!(texts.next().is_none());
    }
}
