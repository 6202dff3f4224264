//! Distributes the items of a list over messages that gRPC clients accept by default. A message is larger only if it
//! has a single, large item.

use blockdb::hosting::limits::{ANSWER_BYTES_MAX, MESSAGE_BYTES_MAX};
use blockdb::{Code, Error, Result};
use blockdb_proto::Message;

/// Maximum size of an item's tag and length in its message.
const FRAME_BYTES: usize = 6;

/// Groups the items of a list into messages.
pub struct Groups<T, I> {
    items: I,
    /// The item that did not fit into the last group, with its size, or the error that ended the group.
    held: Option<Result<(usize, T)>>,
    bytes_max: usize,
}

impl<T: Message, I: Iterator<Item = Result<T>>> Groups<T, I> {
    /// Groups `items`.
    pub fn new(items: I) -> Self {
        Groups { items, held: None, bytes_max: ANSWER_BYTES_MAX }
    }

    /// Returns the items of the next message: up to `items_max`, and no further ones once they have `bytes_wanted`
    /// bytes. The result is empty if there are no more items. Items before an error are returned first.
    pub fn next_group(&mut self, items_max: usize, bytes_wanted: usize) -> Result<Vec<T>> {
        let mut group = Vec::new();
        let mut bytes = 0;
        while group.len() < items_max && bytes < bytes_wanted {
            let next = match self.held.take() {
                Some(held) => held,
                None => match self.items.next() {
                    Some(item) => item.map(|item| (item.encoded_len() + FRAME_BYTES, item)),
                    None => break,
                },
            };
            let fits = next.as_ref().is_ok_and(|(length, _)| bytes + length <= self.bytes_max);
            if !fits && !group.is_empty() {
                self.held = Some(next);
                break;
            }
            let (length, item) = next?;
            bytes += length;
            group.push(item);
        }
        Ok(group)
    }

    /// Iterates over the items of all messages. For an empty list, this is one message without items.
    pub fn messages(mut self) -> impl Iterator<Item = Result<Vec<T>>> {
        let mut is_first = true;
        std::iter::from_fn(move || {
            let group = self.next_group(usize::MAX, usize::MAX);
            let is_end = !is_first && group.as_ref().is_ok_and(Vec::is_empty);
            is_first = false;
            (!is_end).then_some(group)
        })
    }
}

/// Returns the first items of a list, for a response that is one message, and whether there are more. Without
/// `in_parts`, the client expects the whole list. Then `too_large` if it exceeds the limit of all messages.
pub fn part<T: Message>(
    items: impl Iterator<Item = Result<T>>,
    in_parts: bool,
) -> Result<(Vec<T>, bool)> {
    let bytes_max = if in_parts { ANSWER_BYTES_MAX } else { MESSAGE_BYTES_MAX };
    let mut groups = Groups { items, held: None, bytes_max };
    let part = groups.next_group(usize::MAX, usize::MAX)?;
    let has_more = groups.held.transpose()?.is_some();
    if has_more && !in_parts {
        let detail = format!(
            "the response would have more than {MESSAGE_BYTES_MAX} bytes; set `in_parts` in the request"
        );
        return Err(Error::new(Code::TooLarge, detail));
    }
    Ok((part, has_more))
}

/// Divides a text into the texts of several messages.
pub fn divide(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut rest = text;
    while rest.len() > ANSWER_BYTES_MAX {
        let (part, next) = rest.split_at(rest.floor_char_boundary(ANSWER_BYTES_MAX));
        parts.push(part.to_owned());
        rest = next;
    }
    parts.push(rest.to_owned());
    parts
}

/// Splits a list into the items of several messages. For an empty list, this is one message without items.
pub fn split<T: Message>(items: Vec<T>) -> Result<Vec<Vec<T>>> {
    Groups::new(items.into_iter().map(Ok)).messages().collect()
}

#[cfg(test)]
mod tests {
    use blockdb_proto::v1;

    use super::*;

    /// An item of about `bytes` bytes.
    fn item(bytes: usize) -> v1::Description {
        v1::Description { json: "x".repeat(bytes), next_cursor: None }
    }

    fn sizes<T: Message>(groups: &[Vec<T>]) -> Vec<usize> {
        groups.iter().map(Vec::len).collect()
    }

    #[test]
    fn a_message_ends_before_the_item_that_would_make_it_too_large() {
        let whole = |group: &[v1::Description]| {
            group.iter().map(|item| item.encoded_len() + FRAME_BYTES).sum::<usize>()
        };
        let items: Vec<_> = [1, 2 << 20, 1 << 20, 1 << 20, 5 << 20, 1, 1].map(item).into();
        let groups = split(items).unwrap();
        assert_eq!(sizes(&groups), [3, 1, 1, 2]);
        for group in groups {
            assert!(group.len() == 1 || whole(&group) <= ANSWER_BYTES_MAX);
        }
        assert_eq!(sizes(&split(Vec::<v1::Description>::new()).unwrap()), [0]);
    }

    #[test]
    fn items_before_an_error_are_sent_before_it() {
        let items = || [Ok(item(1)), Ok(item(1)), Err(Error::invalid("no"))].into_iter();
        let mut groups = Groups::new(items());
        assert_eq!(groups.next_group(9, usize::MAX).unwrap().len(), 2);
        assert_eq!(groups.next_group(9, usize::MAX).unwrap_err().detail(), "no");
        assert_eq!(part(items(), true).unwrap_err().detail(), "no");
    }

    #[test]
    fn a_text_is_divided_between_two_characters() {
        let text = "x".to_owned() + &"ä".repeat(ANSWER_BYTES_MAX);
        let parts = divide(&text);
        assert_eq!(parts.len(), 3);
        assert!(parts.iter().all(|part| part.len() <= ANSWER_BYTES_MAX));
        assert!(parts.concat() == text);
        assert_eq!(divide(""), [""]);
    }

    #[test]
    fn a_list_is_cut_only_for_clients_that_accept_parts() {
        let items = || std::iter::repeat_with(|| Ok(item(1 << 20)));
        let (found, has_more) = part(items().take(5), true).unwrap();
        assert_eq!((found.len(), has_more), (3, true));
        let (found, has_more) = part(items().take(5), false).unwrap();
        assert_eq!((found.len(), has_more), (5, false));
        assert_eq!(part(items(), false).unwrap_err().code(), Code::TooLarge);
    }
}
