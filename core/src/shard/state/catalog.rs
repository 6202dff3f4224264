//! What a light replica knows about the collections that it does not store (`replica/light.rs`).

use std::sync::Arc;

use imbl::OrdMap;

use crate::collection::{CollectionStatus, Descriptor};

/// What a light replica knows of the collections that it lacks.
#[derive(Clone, Debug, Default)]
pub struct LightCatalog {
    /// The descriptors of the live collections, by name.
    live: OrdMap<String, Arc<Descriptor>>,
}

impl LightCatalog {
    /// Returns the descriptor of the live collection with this name.
    pub fn by_name(&self, name: &str) -> Option<&Descriptor> {
        self.live.get(name).map(|descriptor| &**descriptor)
    }

    /// Records the newest descriptor of a collection.
    pub(in crate::shard) fn update(&mut self, descriptor: Descriptor) {
        if descriptor.status == CollectionStatus::Live {
            self.live.insert(descriptor.name.clone(), Arc::new(descriptor));
        } else if self.by_name(&descriptor.name).is_some_and(|live| live.id == descriptor.id) {
            self.live.remove(&descriptor.name);
        }
    }
}
