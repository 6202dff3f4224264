//! Distributes the items of a list over messages that gRPC clients accept by default. A message is larger only if it
//! has a single, large item.

use blockdb::unstable::limits::{MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX};
use blockdb::{Code, Error, Result};
use blockdb_proto::Message;

/// Maximum size of an item's tag and length in its message.
const ITEM_OVERHEAD_BYTES: usize = 6;

/// Groups the items of a list into messages.
pub struct MessageBatcher<T, I> {
    items: I,
    /// The item that did not fit into the last group, with its size, or the error that ended the group.
    carried_over: Option<Result<(usize, T)>>,
    bytes_max: usize,
}

impl<T: Message, I: Iterator<Item = Result<T>>> MessageBatcher<T, I> {
    /// Groups `items`.
    pub fn new(items: I) -> Self {
        MessageBatcher { items, carried_over: None, bytes_max: RESPONSE_BYTES_MAX }
    }

    /// Returns the items of the next message: up to `items_max`, and no further ones once they have `bytes_target`
    /// bytes. The result is empty if there are no more items. Items before an error are returned first.
    pub fn next_batch(&mut self, items_max: usize, bytes_target: usize) -> Result<Vec<T>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < items_max && bytes < bytes_target {
            let next = match self.carried_over.take() {
                Some(carried_over) => carried_over,
                None => match self.items.next() {
                    Some(item) => item.map(|item| (item.encoded_len() + ITEM_OVERHEAD_BYTES, item)),
                    None => break,
                },
            };
            let fits = next.as_ref().is_ok_and(|(length, _)| bytes + length <= self.bytes_max);
            if !fits && !batch.is_empty() {
                self.carried_over = Some(next);
                break;
            }
            let (length, item) = next?;
            bytes += length;
            batch.push(item);
        }
        Ok(batch)
    }

    /// Iterates over the items of all messages. For an empty list, this is one message without items.
    pub fn messages(mut self) -> impl Iterator<Item = Result<Vec<T>>> {
        let mut is_first = true;
        std::iter::from_fn(move || {
            let batch = self.next_batch(usize::MAX, usize::MAX);
            let is_end = !is_first && batch.as_ref().is_ok_and(Vec::is_empty);
            is_first = false;
            (!is_end).then_some(batch)
        })
    }
}

/// Returns the first items of a list, for a response that is one message, and whether there are more. Without
/// `accepts_parts`, the client expects the whole list. Then `too_large` if it exceeds the limit of all messages.
pub fn take_fitting_items<T: Message>(
    items: impl Iterator<Item = Result<T>>,
    accepts_parts: bool,
) -> Result<(Vec<T>, bool)> {
    let bytes_max = if accepts_parts { RESPONSE_BYTES_MAX } else { MESSAGE_BYTES_MAX };
    let mut batches = MessageBatcher { items, carried_over: None, bytes_max };
    let page = batches.next_batch(usize::MAX, usize::MAX)?;
    let has_more = batches.carried_over.transpose()?.is_some();
    if has_more && !accepts_parts {
        let detail = format!(
            "the response would have more than {MESSAGE_BYTES_MAX} bytes; set `in_parts` in the request"
        );
        return Err(Error::new(Code::TooLarge, detail));
    }
    Ok((page, has_more))
}

/// Divides a text into the texts of several messages.
pub fn split_text(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut rest = text;
    while rest.len() > RESPONSE_BYTES_MAX {
        let (part, next) = rest.split_at(rest.floor_char_boundary(RESPONSE_BYTES_MAX));
        parts.push(part.to_owned());
        rest = next;
    }
    parts.push(rest.to_owned());
    parts
}

/// Splits a list into the items of several messages. For an empty list, this is one message without items.
pub fn split_list<T: Message>(items: Vec<T>) -> Result<Vec<Vec<T>>> {
    MessageBatcher::new(items.into_iter().map(Ok)).messages().collect()
}

#[cfg(test)]
mod tests {
    use blockdb_proto::v1;

    use super::*;

    /// An item of about `bytes` bytes.
    fn item_of_size(bytes: usize) -> v1::Description {
        v1::Description { json: "x".repeat(bytes), next_cursor: None }
    }

    fn batch_lens<T: Message>(batches: &[Vec<T>]) -> Vec<usize> {
        batches.iter().map(Vec::len).collect()
    }

    #[test]
    fn a_message_ends_before_the_item_that_would_make_it_too_large() {
        let total_bytes = |batch: &[v1::Description]| {
            batch.iter().map(|item| item.encoded_len() + ITEM_OVERHEAD_BYTES).sum::<usize>()
        };
        let items: Vec<_> = [1, 2 << 20, 1 << 20, 1 << 20, 5 << 20, 1, 1].map(item_of_size).into();
        let batches = split_list(items).unwrap();
        assert_eq!(batch_lens(&batches), [3, 1, 1, 2]);
        for batch in batches {
            assert!(batch.len() == 1 || total_bytes(&batch) <= RESPONSE_BYTES_MAX);
        }
        assert_eq!(batch_lens(&split_list(Vec::<v1::Description>::new()).unwrap()), [0]);
    }

    #[test]
    fn items_before_an_error_are_sent_before_it() {
        let items =
            || [Ok(item_of_size(1)), Ok(item_of_size(1)), Err(Error::invalid("no"))].into_iter();
        let mut batches = MessageBatcher::new(items());
        assert_eq!(batches.next_batch(9, usize::MAX).unwrap().len(), 2);
        assert_eq!(batches.next_batch(9, usize::MAX).unwrap_err().detail(), "no");
        assert_eq!(take_fitting_items(items(), true).unwrap_err().detail(), "no");
    }

    #[test]
    fn a_text_is_divided_between_two_characters() {
        let text = "x".to_owned() + &"ä".repeat(RESPONSE_BYTES_MAX);
        let parts = split_text(&text);
        assert_eq!(parts.len(), 3);
        assert!(parts.iter().all(|part| part.len() <= RESPONSE_BYTES_MAX));
        assert!(parts.concat() == text);
        assert_eq!(split_text(""), [""]);
    }

    #[test]
    fn a_list_is_cut_only_for_clients_that_accept_parts() {
        let items = || std::iter::repeat_with(|| Ok(item_of_size(1 << 20)));
        let (page, has_more) = take_fitting_items(items().take(5), true).unwrap();
        assert_eq!((page.len(), has_more), (3, true));
        let (page, has_more) = take_fitting_items(items().take(5), false).unwrap();
        assert_eq!((page.len(), has_more), (5, false));
        assert_eq!(take_fitting_items(items(), false).unwrap_err().code(), Code::TooLarge);
    }
}
