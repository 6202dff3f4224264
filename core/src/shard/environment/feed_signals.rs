//! Tells each feed which of its collections have grown. A commit touches only the feeds of its collections.
//!
//! A state is published, and its news are noted, under one lock. A feed takes its news and the state under this lock too.
//! So it never sees a state with only some collections of a commit in its news.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::EventCount;
use crate::collection::CollectionId;
use crate::host::sync::Mutex;

/// The collections that a feed follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedScope {
    /// The collection with this name, until it is dropped.
    Collection(String),
    /// All collections whose names begin with this prefix, including those that are created later.
    Prefix(String),
}

/// What has changed since a feed last looked.
#[derive(Debug, PartialEq, Eq)]
pub enum FeedNews {
    /// Only these collections have grown.
    Grown(BTreeSet<CollectionId>),
    /// Anything may have changed, also the list of collections.
    Any,
}

impl FeedNews {
    const NONE: FeedNews = FeedNews::Grown(BTreeSet::new());
}

/// The feeds of one shard.
#[derive(Debug, Default)]
pub struct FeedSignals {
    /// Released before feeds are woken, because waking a call runs its callback.
    registry: Mutex<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    /// The collections that have grown in the state that is published next.
    grown: Vec<CollectionId>,
    subscribers: HashMap<u64, Subscriber>,
    /// The numbers of the subscribers, by the text of their scopes.
    by_name: HashMap<String, BTreeSet<u64>>,
    by_prefix: HashMap<String, BTreeSet<u64>>,
    next_number: u64,
}

#[derive(Debug)]
struct Subscriber {
    news: FeedNews,
    signal: Arc<EventCount>,
    waker: Option<Waker>,
}

/// The ways to wake the feeds that have got their first news.
type Sleepers = Vec<(Arc<EventCount>, Option<Waker>)>;

impl Subscriber {
    /// Notes that the collection `id` has grown. Without it, anything may have changed.
    fn note(&mut self, id: Option<CollectionId>, sleepers: &mut Sleepers) {
        if self.news == FeedNews::NONE {
            sleepers.push((self.signal.clone(), self.waker.take()));
        }
        match (&mut self.news, id) {
            (FeedNews::Grown(ids), Some(id)) => drop(ids.insert(id)),
            (news, _) => *news = FeedNews::Any,
        }
    }
}

impl Registry {
    fn numbers_of(&mut self, scope: &FeedScope) -> (&mut HashMap<String, BTreeSet<u64>>, String) {
        match scope {
            FeedScope::Collection(name) => (&mut self.by_name, name.clone()),
            FeedScope::Prefix(prefix) => (&mut self.by_prefix, prefix.clone()),
        }
    }

    fn note_for_all(&mut self, sleepers: &mut Sleepers) {
        self.subscribers.values_mut().for_each(|subscriber| subscriber.note(None, sleepers));
    }

    fn note_growth(&mut self, id: CollectionId, name: &str, sleepers: &mut Sleepers) {
        let prefixes = (0..=name.len()).filter_map(|length| name.get(..length));
        let of_prefixes = prefixes.filter_map(|prefix| self.by_prefix.get(prefix));
        for number in of_prefixes.chain(self.by_name.get(name)).flatten() {
            let subscriber = self.subscribers.get_mut(number).expect("a listed feed exists");
            subscriber.note(Some(id), sleepers);
        }
    }
}

fn wake(sleepers: Sleepers) {
    for (signal, waker) in sleepers {
        signal.notify();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl FeedSignals {
    /// Notes that the collection `id` grows in the state that is published next.
    pub fn note_growth(&self, id: CollectionId) {
        let grown = &mut self.registry.lock().grown;
        if grown.last() != Some(&id) {
            grown.push(id);
        }
    }

    /// Calls `store`, which publishes the next state, and wakes the feeds of its new leaves. `name_of` returns the name of a
    /// collection, or `None` if its growth concerns all feeds.
    pub fn publish<'a>(
        &self,
        store: impl FnOnce(),
        name_of: impl Fn(CollectionId) -> Option<&'a str>,
    ) {
        let mut sleepers = Sleepers::new();
        let mut registry = self.registry.lock();
        store();
        while let Some(id) = registry.grown.pop() {
            if registry.subscribers.is_empty() {
                continue;
            }
            match name_of(id) {
                Some(name) => registry.note_growth(id, name, &mut sleepers),
                None => registry.note_for_all(&mut sleepers),
            }
        }
        drop(registry);
        wake(sleepers);
    }

    /// Wakes all feeds, so that they notice that their database is closed.
    pub fn wake_all(&self) {
        let mut sleepers = Sleepers::new();
        self.registry.lock().note_for_all(&mut sleepers);
        wake(sleepers);
    }

    /// Registers a feed. Its first news are [`FeedNews::Any`].
    pub fn subscribe(self: &Arc<Self>, scope: FeedScope) -> FeedSubscription {
        let signal = Arc::<EventCount>::default();
        let mut registry = self.registry.lock();
        let number = registry.next_number;
        registry.next_number += 1;
        let subscriber = Subscriber { news: FeedNews::Any, signal: signal.clone(), waker: None };
        registry.subscribers.insert(number, subscriber);
        let (numbers, text) = registry.numbers_of(&scope);
        numbers.entry(text).or_default().insert(number);
        FeedSubscription { signals: self.clone(), number, scope, signal }
    }
}

/// The registration of one feed. It ends when it is dropped.
#[derive(Debug)]
pub struct FeedSubscription {
    signals: Arc<FeedSignals>,
    number: u64,
    scope: FeedScope,
    /// Is notified at the first news after [`FeedSubscription::take_news`].
    pub signal: Arc<EventCount>,
}

impl FeedSubscription {
    fn with_subscriber<T>(&self, visit: impl FnOnce(&mut Subscriber) -> T) -> T {
        let mut registry = self.signals.registry.lock();
        visit(
            registry
                .subscribers
                .get_mut(&self.number)
                .expect("it is registered until it is dropped"),
        )
    }

    /// Returns the news since the last call, and the result of `load_state`, which they describe.
    pub fn take_news<T>(&self, load_state: impl FnOnce() -> T) -> (FeedNews, T) {
        self.with_subscriber(|it| (std::mem::replace(&mut it.news, FeedNews::NONE), load_state()))
    }

    /// Is ready if there are news.
    pub fn poll_news(&self, context: &mut Context<'_>) -> Poll<()> {
        self.with_subscriber(|subscriber| {
            if subscriber.news != FeedNews::NONE {
                return Poll::Ready(());
            }
            subscriber.waker = Some(context.waker().clone());
            Poll::Pending
        })
    }
}

impl Drop for FeedSubscription {
    fn drop(&mut self) {
        let mut registry = self.signals.registry.lock();
        registry.subscribers.remove(&self.number);
        let (numbers, text) = registry.numbers_of(&self.scope);
        if numbers.get_mut(&text).is_some_and(|it| it.remove(&self.number) && it.is_empty()) {
            numbers.remove(&text);
        }
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;

    #[test]
    fn a_commit_reaches_only_the_feeds_of_its_collections() {
        let signals = Arc::<FeedSignals>::default();
        let name = |text: &str| FeedScope::Collection(text.to_owned());
        let prefix = |text: &str| FeedScope::Prefix(text.to_owned());
        let scopes =
            [name("shop.a"), prefix("shop."), prefix(""), name("shop."), prefix("shop.ab")];
        let feeds = scopes.map(|scope| signals.subscribe(scope));
        let take_news = || feeds.each_ref().map(|feed| feed.take_news(|| ()).0);
        assert!(take_news().iter().all(|news| *news == FeedNews::Any));

        let id = CollectionId([1; 16]);
        signals.note_growth(id);
        signals.publish(|| (), |_| Some("shop.a"));
        assert_eq!(feeds.each_ref().map(|feed| feed.signal.count()), [1, 1, 1, 0, 0]);
        assert_eq!(take_news()[1], FeedNews::Grown([id].into()));

        signals.note_growth(id);
        signals.publish(|| (), |_| None);
        assert!(take_news().iter().all(|news| *news == FeedNews::Any));
        drop(feeds);
        let registry = signals.registry.lock();
        assert!(registry.by_name.is_empty() && registry.by_prefix.is_empty());
    }
}
