//! Creates, configures and drops collections. Each operation is one log entry: a new descriptor in
//! the system collection and, except for a drop, a leaf in the collection itself. Applying the
//! entry carries out the operation.

use crate::collection::descriptor::{ImportProfile, SchemaVersion, Tombstone};
use crate::collection::name::{is_reserved_name, validate_collection_name};
use crate::collection::settings::has_confirm_flag;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionOptions, CollectionStatus};
use crate::database::Database;
use crate::database::rule_change_confirmation::{check_min_retention, check_not_destructive};
use crate::document::{Document, Value};
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::IMPORT_PROFILE_BYTES_MAX;
use crate::proof::{self, LeafKind};
use crate::schema::Schema;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::erasure::retention::RetentionChecker;
use crate::shard::signing::fetch_signed_leaves;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

impl Database {
    /// Creates a collection, and begins to build its indexes. With `if_not_exists`, an existing collection is returned
    /// instead of an error, if it has all that `options` declare (`collection_declaration.rs`).
    pub fn create_collection(
        &self,
        name: &str,
        options: &CollectionOptions,
        actor: &Actor,
    ) -> Result<CollectionView> {
        validate_collection_name(name)?;
        self.create_with_any_name(name, options, actor)
    }

    /// [`Database::create_collection`] without the check of the name, for collections whose names
    /// are reserved for the database.
    pub(crate) fn create_with_any_name(
        &self,
        name: &str,
        options: &CollectionOptions,
        actor: &Actor,
    ) -> Result<CollectionView> {
        // Apps create their collections at each start.
        if self.is_disk_full
            && let Ok(view) = self.shard.snapshot().by_name(name)
        {
            return self.check_open().and_then(|()| self.accept_existing(view, options));
        }
        self.check_writable()?;
        let settings = options.settings()?;
        options.schema.as_ref().map(Schema::compile).transpose()?;
        options.check_field_names(&settings)?;
        let first_version = |source| SchemaVersion {
            version: 1,
            set_at_us: self.shard.env.commit_clock.now_us(),
            source,
            added_defaults: Vec::new(),
        };
        let schema = options.schema.clone().map(first_version);
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        if let Ok(view) = self.shard.snapshot().by_name(name) {
            return self.accept_existing(view, options);
        }
        let state = self.shard.snapshot();
        let lookup_error = state.missing_collection_error(name);
        if lookup_error.code() != Code::CollectionNotFound {
            return Err(lookup_error);
        }
        check_min_retention(0, &settings, has_confirm_flag(options.changes()))?;
        let max_moved_generation =
            state.group_directory.as_ref().map_or(0, |directory| directory.max_generation(name));
        let groups = self.group_handle().shared_groups()?;
        let _naming_guard = groups.naming_lock.lock();
        let predecessor_count =
            self.group_handle().count_earlier_logs(&groups, name)?.max(max_moved_generation);
        let random = &*self.shard.env.host.random;
        let descriptor = CollectionDescriptor {
            id: CollectionId::random(random),
            name: name.to_owned(),
            predecessor_count,
            status: CollectionStatus::Live,
            created_us: self.shard.env.commit_clock.now_us(),
            created_by: actor.as_deref().map(str::to_owned),
            settings,
            tombstone: None,
            schema,
            indexes: Vec::new(),
            next_index_id: 0,
            holds: Vec::new(),
            postponed_erasure_seq: None,
            recovery_leaf_seq: None,
            generation_before_recovery: None,
            import_profile: None,
            follower_journal: None,
        };
        let genesis = descriptor.genesis_body(self.shard.env.root_database_id)?;
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Genesis, &genesis)))?;
        // Other processes that start now wait for `admin_op`, so they find the collection with all its indexes.
        for index in &options.indexes {
            self.begin_index_build(&admin_op, name, index, true)?;
        }
        self.shard.snapshot().by_name(name).cloned()
    }

    /// Changes settings of a collection at run time. Returns the new descriptor.
    pub fn configure(
        &self,
        name: &str,
        changes: &[(String, Value)],
        actor: &Actor,
    ) -> Result<CollectionDescriptor> {
        self.check_writable()?;
        check_not_reserved(name, "configured")?;
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        descriptor.settings = descriptor.settings.with_changes(changes)?;
        if descriptor.settings.personal_keys != view.descriptor.settings.personal_keys {
            let detail = "personal_keys can only be set when a collection is created; copy the records to a new one";
            return Err(Error::new(Code::Unsupported, detail));
        }
        view.descriptor.settings.check_followed_rows_kept(&descriptor.settings)?;
        if !descriptor.settings.provable {
            descriptor
                .indexes
                .iter_mut()
                .for_each(|index| (index.provable, index.sum_field) = (false, None));
        }
        let old_min_days = view.descriptor.settings.retain_min_days;
        check_min_retention(old_min_days, &descriptor.settings, has_confirm_flag(changes))?;
        if !has_confirm_flag(changes) {
            // Counting can take long, so writers continue meanwhile. `admin_op` excludes other changes of the
            // descriptor.
            check_not_destructive(&view, &descriptor, &self.shard)?;
        }
        let _collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        if descriptor.settings == view.descriptor.settings {
            return Ok(descriptor);
        }
        let body = Document::from_value(&descriptor.settings_with_holds())?;
        // The event time changes no rule that an auditor checks, so the log of the collection does not record it.
        let has_leaf = descriptor.settings_with_holds() != view.descriptor.settings_with_holds()
            || descriptor.settings.provable != view.descriptor.settings.provable;
        admin_op.commit_descriptor(&descriptor, has_leaf.then_some((LeafKind::Settings, &body)))?;
        if view.descriptor.settings.is_retention_shortened_by(descriptor.settings.retain_max_days) {
            self.shard.purger.schedule_now(&self.shard);
        }
        Ok(descriptor)
    }

    /// Replaces the import profile if its text is `expected`, and if the secret stays the same. Returns the profile
    /// afterwards.
    pub fn compare_and_swap_import_profile(
        &self,
        name: &str,
        expected: &str,
        next: &ImportProfile,
        actor: &Actor,
    ) -> Result<ImportProfile> {
        self.check_writable()?;
        check_not_reserved(name, "imported into")?;
        let bytes = next.text.len() + next.secret.len();
        check_limit("the size of an import profile in bytes", bytes, IMPORT_PROFILE_BYTES_MAX)?;
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let mut descriptor =
            CollectionDescriptor::clone(&self.shard.snapshot().by_name(name)?.descriptor);
        let current = descriptor.import_profile.take().unwrap_or_default();
        let keeps_secret = current.secret.is_empty() || current.secret == next.secret;
        if current.text != expected || !keeps_secret || current == *next {
            return Ok(current);
        }
        // No write depends on the profile, so writers need not wait.
        descriptor.import_profile = Some(next.clone());
        admin_op.commit_descriptor(&descriptor, None)?;
        Ok(next.clone())
    }

    /// Drops a collection: signs it a last time, hides it, frees its name, and records its final
    /// size and root. With `purge`, documents and tables are deleted immediately, also from the log.
    /// Leaves and tiles are kept forever. If only dropped collections have the name, `purge` purges these.
    pub fn drop_collection(&self, name: &str, purge: bool, actor: &Actor) -> Result<Tombstone> {
        self.check_writable()?;
        check_not_reserved(name, "dropped")?;
        if purge
            && let Err(lookup_error) = self.shard.snapshot().by_name(name)
            && lookup_error.code() == Code::CollectionNotFound
        {
            return self.purge_dropped(name, actor)?.ok_or(lookup_error);
        }
        self.check_journal_not_needed(name)?;
        // Writers and other operations must not wait for the archive. If it is unavailable, the last blocks are not
        // signed now.
        match fetch_signed_leaves(self.shard.snapshot().by_name(name)?) {
            Err(error) if error.code() == Code::Unavailable => {}
            fetch_result => fetch_result?,
        }
        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        // Records may have been written before the collection was locked.
        RetentionChecker::at_trusted_time(self.shard.snapshot().by_name(name)?, &self.shard)?
            .check_droppable()?;
        self.shard.seal(view.collection.id)?;
        self.shard.sealer.wait_for_ledger(&self.shard, view.collection.id)?;
        self.shard.signer.sign_if_possible(&self.shard, &[view.collection.id])?;
        let position = view.collection.ledger.position();
        let tombstone = Tombstone {
            dropped_us: self.shard.env.commit_clock.now_us(),
            size: position.end_seq,
            root: proof::root_at(&view.collection.ledger.tiles(), position.end_seq)?,
            erased: false,
        };
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        descriptor.status =
            if purge { CollectionStatus::Purged } else { CollectionStatus::Dropped };
        descriptor.tombstone = Some(tombstone.clone());
        admin_op.commit_descriptor(&descriptor, None)?;
        if !purge {
            return Ok(tombstone);
        }
        let purge_result = self.shard.purger.purge(&self.shard, view.collection.id);
        let is_removed_from_wal =
            self.shard.log_cleaner.remove_logged_entries_from_wal(&self.shard)?;
        drop((collection_guard, admin_op));
        let archive_result = self.shard.archiver.finish_purge(&self.shard, view.collection.id);
        purge_result
            .and(archive_result)
            .map(|()| Tombstone { erased: is_removed_from_wal, ..tombstone })
    }

    /// Purges the dropped collections with this name in all groups. Returns the final state of the last one, or `None`
    /// if there is none.
    fn purge_dropped(&self, name: &str, actor: &Actor) -> Result<Option<Tombstone>> {
        let has_groups = self.shard.current_state().multi_group_directory().is_some();
        match self.other_groups().filter(|_| has_groups) {
            Some(other_groups) => Ok(other_groups
                .purge_dropped(name, actor)?
                .into_iter()
                .max_by_key(|it| it.dropped_us)),
            None => self.purge_dropped_locally(name, actor),
        }
    }

    /// Purges the dropped collections of this group that have this name. Returns the final state of the last one.
    pub(crate) fn purge_dropped_locally(
        &self,
        name: &str,
        actor: &Actor,
    ) -> Result<Option<Tombstone>> {
        let admin_op = AdminOp::begin(&self.shard)?.with_actor(actor);
        let mut dropped: Vec<CollectionDescriptor> = (self.shard.snapshot().collections.values())
            .filter(|view| {
                view.descriptor.status == CollectionStatus::Dropped && view.descriptor.name == name
            })
            .map(|view| CollectionDescriptor {
                status: CollectionStatus::Purged,
                ..CollectionDescriptor::clone(&view.descriptor)
            })
            .collect();
        dropped.size_optimized_sort_by_key(|descriptor| descriptor.predecessor_count);
        let Some(tombstone) = dropped.last().and_then(|last| last.tombstone.clone()) else {
            return Ok(None);
        };
        let mut purge_result = Ok(());
        for descriptor in &dropped {
            admin_op.commit_descriptor(descriptor, None)?;
            purge_result = purge_result.and(self.shard.purger.purge(&self.shard, descriptor.id));
        }
        let is_removed_from_wal =
            self.shard.log_cleaner.remove_logged_entries_from_wal(&self.shard)?;
        drop(admin_op);
        for descriptor in &dropped {
            purge_result =
                purge_result.and(self.shard.archiver.finish_purge(&self.shard, descriptor.id));
        }
        purge_result.map(|()| Some(Tombstone { erased: is_removed_from_wal, ..tombstone }))
    }
}

pub(crate) fn check_not_reserved(name: &str, action: &str) -> Result<()> {
    if is_reserved_name(name) {
        Err(Error::new(
            Code::PermissionDenied,
            format!("collection {name:?} cannot be {action}: only the database changes it"),
        ))
    } else {
        Ok(())
    }
}
