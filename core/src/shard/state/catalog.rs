//! What a light replica knows about the collections that it does not store (`replica/light_replica.rs`). Such a
//! replica of group 0 stores only the system collection.

use std::sync::Arc;

use imbl::OrdMap;

use crate::collection::{CollectionDescriptor, CollectionStatus};

/// What a light replica knows of the collections that it lacks.
#[derive(Clone, Debug, Default)]
pub struct LightCatalog {
    /// The descriptors of the live collections, by name.
    live_descriptors: OrdMap<String, Arc<CollectionDescriptor>>,
}

impl LightCatalog {
    /// Returns the descriptor of the live collection with this name.
    pub fn by_name(&self, name: &str) -> Option<&CollectionDescriptor> {
        self.live_descriptors.get(name).map(|descriptor| &**descriptor)
    }

    /// Records the newest descriptor of a collection.
    pub(in crate::shard) fn update(&mut self, descriptor: CollectionDescriptor) {
        if descriptor.status == CollectionStatus::Live {
            self.live_descriptors.insert(descriptor.name.clone(), Arc::new(descriptor));
        } else if self.by_name(&descriptor.name).is_some_and(|live| live.id == descriptor.id) {
            self.live_descriptors.remove(&descriptor.name);
        }
    }
}
