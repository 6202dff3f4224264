//! The public fields, variants, functions and constants of public types and traits.
//!
//! Generic functions and types are missing, because naming them needs type arguments. `generic_members.rs` has those
//! that were renamed, and `xtask/tests/project/promised_names.rs` looks for those of the crate root in the sources.

macro_rules! fields {
    ($owner:ty: $($field:ident),+) => {
        const _: fn(&$owner) = |value| {
            $(let _ = &value.$field;)+
        };
    };
}

macro_rules! variants {
    ($owner:path: $($variant:ident $({ $($field:ident),+ })?),+) => {
        const _: fn(&$owner) = |value| {
            use $owner as Owner;
            $(let _ = matches!(value, Owner::$variant { $($($field: _,)+)? .. });)+
        };
    };
}

macro_rules! items {
    ($owner:ty: $($item:ident),+) => {
        const _: fn() = || {
            $(let _ = <$owner>::$item;)+
        };
    };
}

macro_rules! trait_items {
    ($owner:path: $($item:ident),+) => {
        const _: () = {
            fn _name_items<T: $owner>() {
                $(let _ = <T as $owner>::$item;)+
            }
        };
    };
}

fields!(blockdb::AgainstReport: origin, size, log_size);

fields!(blockdb::Aggregate:
    filter, by, per, per_minute, time, time_zone, sum, min, max, avg, distinct, sort, limit, as_of,
    as_of_seq, all_revisions
);
items!(blockdb::Aggregate:
    new, filter, per, per_minute, time, time_zone, by, sum, min, max, avg, distinct, sort, limit,
    as_of, as_of_seq, all_revisions
);

fields!(blockdb::Aggregation: filter);
items!(blockdb::Aggregation: parse, is_total, targets, fields, is_covered_by, extremes);

fields!(blockdb::AnswerOptions: log, filter, form, as_of_seq, sum, auditor, expect);
items!(blockdb::AnswerOptions: with_form, compare);

fields!(blockdb::AppliedErasures: records, not_applied);

fields!(blockdb::ArchiveInfo: place, size, until, segments, bytes, local_bytes, problem);
items!(blockdb::ArchiveInfo: of);

fields!(blockdb::ArchiveOptions: take_over, folder, clean, confirm);

fields!(blockdb::ArchiveReport: checked, unused, is_deleted, notes);

fields!(blockdb::ArchiveSettings: place, endpoint, region, after, local_mb, bring_back, backups);
items!(blockdb::ArchiveSettings: check, age, moves_segments, load, store);

fields!(blockdb::Auditor: key, audits);
items!(blockdb::Auditor: of);

fields!(blockdb::BackupReport:
    collections, records, blocks, bytes, referred, left_out, may_keep_erased
);
items!(blockdb::BackupReport: warning);

fields!(blockdb::BlockInfo: id, previous_hash, first_seq, count, merkle_root, timestamp, hash);

fields!(blockdb::BulkCause: cause, count);
items!(blockdb::BulkCause: IDENTICAL);

fields!(blockdb::BulkError: index, code, reason, detail);
items!(blockdb::BulkError: new, to_error);

fields!(blockdb::BulkResult: inserted, rejected, errors, first_seq, last_seq, causes);
items!(blockdb::BulkResult: add_rejected, change_cause);

fields!(blockdb::BulkStop: item, inserted);

fields!(blockdb::Change:
    collection, key, kind, from_revision, revision, seq, timestamp, actor, transaction, fields,
    erased_revisions
);

variants!(blockdb::ChangeKind: Added, Changed, Ended, Erased);
items!(blockdb::ChangeKind: as_str);

fields!(blockdb::Checked:
    origin, collection, record, size, witnesses, body_matches, cose, block, since, replaces,
    assessment
);
items!(blockdb::Checked: of, to_json);

fields!(blockdb::CheckedAnswer:
    origin, collection, filter, form, as_of_seq, records, erased_revisions, count, sum, sum_field,
    covered, time, size, statement_seq, erased, witnesses, auditor, since, replaces, assessment
);
items!(blockdb::CheckedAnswer: assessed, of, to_json);

variants!(blockdb::Code:
    InvalidArgument, Unauthenticated, PermissionDenied, ReadOnly, NotFound, CollectionNotFound,
    DuplicateKey, CollectionExists, Retained, Conflict, Deadlock, LockTimeout, TransactionExpired,
    Erased, PreconditionFailed, TooLarge, SchemaViolation, RateLimited, IntegrityViolation, Corrupt,
    StorageFailed, Internal, Unsupported, NotLeader, Unavailable, Timeout, StorageFull, Locked,
    Closed, Unverified
);
items!(blockdb::Code: ALL, as_str, http_status, exit_status, retryable, parse);

items!(blockdb::Collection:
    describe, stats, configure, offer_time_field, set_schema, create_index, drop_index, indexes,
    make_provable, await_leaves, seal, block, checkpoint, last_checkpoint, origin, prove,
    prove_with, consistency, ask_witnesses, get_or_insert, get_verified, take_proof_warnings,
    checkpoint_verified, verify_against, scan_verified, leaves_verified, visit_leaves, name, put,
    put_once, note_import, get, get_revision, get_given, get_many, history, scan_prefix, scan_range,
    find_as, count, aggregate, aggregate_tallying, diff_revisions, erase, hold, release,
    release_confirmed, holds, due
);

fields!(blockdb::CollectionInfo:
    name, id, description, created_at, created_by, last_changed_at, keys, records, size, blocks,
    head, holds, settings, schema, indexes, archive, maps
);

fields!(blockdb::CollectionOptions: if_not_exists, schema);
items!(blockdb::CollectionOptions:
    new, revisions, personal_keys, key_field, block_records, seal_interval_ms, if_not_exists,
    schema, settings, changes
);

fields!(blockdb::CollectionStats:
    collection, keys, records, leaves, growth, blocks, pending, document_bytes, ledger_bytes,
    table_bytes, tables, memtable_bytes, validation_accepted, validation_rejected, operations,
    indexes
);

fields!(blockdb::CommitInfo: transaction, timestamp, records);

items!(blockdb::ConnectOptions:
    new, timeout_ms, impatient, starts_within, reads, token, ca, client_certificate, security,
    verifier_key, connect, connect_later
);

fields!(blockdb::Cosigned: note, witnesses, failures);
items!(blockdb::Cosigned: check);

fields!(blockdb::DatabaseStats:
    collections, durability, sha256, applied, log_bytes, memory_bytes_max, cache_bytes,
    memtable_bytes, pending_bytes, cache_hits, cache_misses, open_files, level0_tables_max,
    log_syncs, flushes, compactions, stalls, slowdowns, transactions, times_ahead_ms,
    clock_doubt_ms, expired_records, purged_collections, recovery, backup
);

items!(blockdb::Db:
    erase_subject, erase_subject_with, export_subject, verify, verify_as_given, create_collection,
    collection, collections, collections_after, drop_collection, changes, watch, refreshed, stats,
    encryption, encrypt, rotate_master_key, verifier_key, signing_keys, manage_access, close,
    recovery, is_beside_writer, settle, run_background, make_restart_point, rotate, of_database,
    trusting, is_embedded, is_same_database, database, erasures, expire, archive, guarded,
    perform_named, run, run_once, auditor_file, can_sign, key_pairs, rotate_key, rotate_key_with,
    revoke_key, connect, begin, committed
);

items!(blockdb::Document:
    from_value, from_json, from_json_slice, from_json_rounded, from_canonical, from_trusted,
    as_bytes, into_bytes, len_bytes, borrowed, get, text, binary, to_object, try_to_object, to_json,
    write_json, try_write_json
);

items!(blockdb::DocumentRef: from_trusted, as_bytes, get, text, binary, to_document);

fields!(blockdb::DueRecords: records, held, first_at);

variants!(blockdb::Durability: Sync, Interval, None);
items!(blockdb::Durability: parse);

fields!(blockdb::EncryptionStatus: is_encrypted, master_key, files_left, bytes_left);

fields!(blockdb::EraseOptions: revisions, reason, in_background);

fields!(blockdb::Erased: records, seq, is_removed);

fields!(blockdb::ErasedBy: seq, time, reason);

fields!(blockdb::ErasedFrom:
    collection, erasures, retained, is_removed, erasable, retained_until, other_revisions,
    other_revision_keys, other_case, mentions, lasting_keys
);

fields!(blockdb::ErasedRevision: key, seq, revision, erasure_seq, reason);

variants!(blockdb::ErasedRevisions: Only, One, All);
items!(blockdb::ErasedRevisions: of);

fields!(blockdb::ErasureEntry: seq, time, records);

fields!(blockdb::ErasureInfo: collection, seq, timestamp, actor, records, key, revisions);

items!(blockdb::Error:
    storage, too_large, again, with_code, ending_bulk, with_bulk_stop, without_bulk_stop,
    with_errors, remarks, shows, reduced_to, code, reason, detail, detail_with_place, bulk_stop,
    retryable, errors, is_not_found, place
);

fields!(blockdb::Event: record, cursor);

fields!(blockdb::ExpiryReport: records, dropped_collections, clock_at, is_done);

fields!(blockdb::Explain: access, index, entries_read, records_read, records_found, plan);

fields!(blockdb::Fault: file, offset, collection, block, seq, what, reason);
items!(blockdb::Fault: is_of_argument);

fields!(blockdb::FieldChange: field, before, after, revision, timestamp, actor);

items!(blockdb::Find:
    tallying, notes, sort, sort_by, fields, limit, first, all, all_revisions, iter, count, page,
    explain
);

fields!(blockdb::FindQuery: filter, sort, fields, as_of, all_revisions);
items!(blockdb::FindQuery:
    tallying, new, sort_by, fields, limit, all_revisions, page_bytes, limit_of
);

fields!(blockdb::FindVerifiedOptions: history, as_of_seq);

fields!(blockdb::GrowthStats: leaves_last_hour, leaves_last_day, leaves_last_month);

fields!(blockdb::HoldInfo: name, set_at, keys, filter, is_hidden, records);

fields!(blockdb::IndexInfo:
    name, fields, unique, sparse, state, built, entries, bytes, uses, created_at, errors, provable,
    sum
);

fields!(blockdb::IndexOptions: unique, sparse, background, if_not_exists);

fields!(blockdb::IndexStats: name, state, entries, bytes, uses);

fields!(blockdb::InsertMany: batch, on_error);

fields!(blockdb::Interrupted: collection, from_block);

trait_items!(blockdb::IntoFilter: into_filter);

trait_items!(blockdb::IntoItem: into_item);

fields!(blockdb::Keep: last, daily, weekly, monthly);
items!(blockdb::Keep: kept, kept_with_partial);

trait_items!(blockdb::KeyBounds: into_key_range);

fields!(blockdb::KeyPair:
    number, log, cose, created_us, overlap_until_us, rotation, revocation, more_revocations
);

fields!(blockdb::KeyRange: lower, upper, reverse);
items!(blockdb::KeyRange: all, prefix, between);

variants!(blockdb::KeySource: Folder, Files { log, cose }, Command, Signers { log, cose });

fields!(blockdb::Keyed: key, document);

fields!(blockdb::LeftOut: field, count, is_exact, message);

variants!(blockdb::LogBound: Open, Place, Record { seq, time }, Event);
items!(blockdb::LogBound: parse, parse_given, moment);

fields!(blockdb::MapInfo: fields, sum, built, bytes, problem);

items!(blockdb::MasterKey: new, of_environment, command, generate);

fields!(blockdb::NotCompared: collection, what, is_unaudited);

items!(blockdb::Object:
    new, with_capacity, get, get_mut, remove, contains, len, is_empty, iter, iter_mut
);

fields!(blockdb::Observed: checkpoint, progress);

variants!(blockdb::OnError: Stop, Skip);

items!(blockdb::OperationList:
    from_json, put, get, holding_at_most, is_limited, len, is_empty, to_json
);

variants!(blockdb::OperationResult: Written, Read);
items!(blockdb::OperationResult: to_json);

fields!(blockdb::OperationResults: transaction, timestamp, results);
items!(blockdb::OperationResults: to_json);

items!(blockdb::Options:
    join, join_later, serve_guests, for_app, archive, archive_stores, restore_direct,
    accept_partial, apply_erasures, check_restore, check_one_group, keep_groups, new, create,
    read_only, durability, memory_mb, tuning, share_resources, host, master_key, log_name, keys,
    verifier_key, wait_ms, encrypts, shared_by, participant, make_private_folder, for_one_write,
    as_member, of_group, open_database, store_signing_keys
);

fields!(blockdb::Page: records, next_cursor);

variants!(blockdb::Period: Hour, Day, Week, Month, Year);

variants!(blockdb::Place: Seq, Time);
items!(blockdb::Place: parse);

fields!(blockdb::ProveFindOptions: history, totals, sum, as_of_seq, since, last);

fields!(blockdb::ProveOptions: revision, since, block, cose);

variants!(blockdb::Reads: Linearizable, Session, Within, Local);

variants!(blockdb::Reason:
    RequestIdReused, BodyIncomplete, TicketNeeded, KeyExists, IdenticalDocument, KeyErased,
    UniqueValue, TimeAhead, SourceProblems, OtherHistory, OtherQuestion, UnknownSigner,
    InvalidCheckpoint, InvalidSignature, StubDamaged, OtherGroup, ArchiveUnavailable, MapsBuilding,
    FolderShared, FolderNotShared, NotCompared
);
items!(blockdb::Reason: ALL, as_str, code, parse);

fields!(blockdb::Record:
    collection, key, seq, revision, timestamp, schema, transaction, actor, document
);
items!(blockdb::Record: encoded, to_json);

fields!(blockdb::RecordRef:
    collection, key, seq, revision, timestamp, schema, transaction, actor, document
);
items!(blockdb::RecordRef: to_record);

fields!(blockdb::RecoveryReport:
    created, clean, entries_replayed, records_replayed, log_bytes_cut, log_file, log_offset,
    damaged_write, clock_ahead_ms, warnings
);

fields!(blockdb::RepairReport: collections);

fields!(blockdb::RequestId: lane, number, keep_seconds);
items!(blockdb::RequestId: new, waiting_at_most_ms, named, by);

fields!(blockdb::RestoreReport: time, collections, erasures, lacks, can_have_objects);

fields!(blockdb::RestoredCollection: name, records, blocks, leaves, root);

items!(blockdb::Scan: limit, reverse, iter, first, all);

fields!(blockdb::ScheduledBackups: last_at, next_at, is_running, failure, place, warning);

fields!(blockdb::SchemaInfo: version, set_at, source);

items!(blockdb::Stopper: stop, is_stopped);

fields!(blockdb::SubjectExport:
    records, cursor, on, not_searched, other_revisions, other_case, mentions, damaged_collections
);
items!(blockdb::SubjectExport: damaged, combined);

fields!(blockdb::SubjectOptions: tenant, on, all_revisions, dry_run, cursor);

variants!(blockdb::SubjectOutcome:
    Unknown, Erased, PartlyRetained, Retained, Repeated, NotFound, Incomplete
);

fields!(blockdb::SubjectRecord: collection, key, seq, revision, timestamp, document_json);

fields!(blockdb::SubjectReport:
    reason, made_at, collections, not_searched, outcome, is_dry_run, found, earlier_revisions, on,
    unconfirmed_nodes, damaged_collections
);
items!(blockdb::SubjectReport: records, erasable, retained, damaged, add);

items!(blockdb::Tally: take);

items!(blockdb::Timestamp:
    MIN, MAX, from_micros, micros, has_text, parse, parse_loosely, nanos_of_text, from_nanos, nanos
);

fields!(blockdb::TlogExport: size, tiles, bundles, files_kept, bytes);

fields!(blockdb::Tombstone: dropped_us, size, root, erased);

items!(blockdb::Transaction:
    commit_record, retry, enter, leave, inside, id, state, started_at, collection, commit,
    commit_now, commit_once, commit_briefly, again, rollback
);

items!(blockdb::TransactionCollection:
    put, get, get_for_update, scan_prefix, scan_range, find_as, count, aggregate
);

items!(blockdb::TransactionFind: sort, sort_by, fields, limit, first, all, iter, count);

fields!(blockdb::TransactionOptions: read_only, timeout_ms, lock_timeout_ms);
items!(blockdb::TransactionOptions: read_only, timeout_ms, lock_timeout_ms);

variants!(blockdb::TransactionState: Active, Committed, RolledBack);

items!(blockdb::Trust: from_config, successor, require_log, new, keys, require_key, held);

fields!(blockdb::Tuning:
    memory_bytes, file_handles_max, log_bytes_max, log_segment_bytes, ledger_segment_bytes,
    frame_bytes, table_bytes_max, flush_bytes_max, compaction, close_flush_entries_min
);
items!(blockdb::Tuning: for_memory, cache_bytes, memtable_bytes_max, pending_bytes_max);

fields!(blockdb::UnusedObjects: folder, objects, bytes);

variants!(blockdb::Value: Null, Bool, Int, Float, String, Binary, Timestamp, Array, Object);
items!(blockdb::Value:
    type_name, is_null, as_bool, as_i64, as_f64, as_str, as_bytes, as_timestamp, as_array, as_object
);

fields!(blockdb::VerifiedCollection:
    name, status, blocks, leaves, signed_size, records, bytes, table_entries, index_entries, root,
    head, removals
);

fields!(blockdb::VerifiedCount: count, sum);

fields!(blockdb::VerifiedLeaf: leaf, opening);

fields!(blockdb::VerifyOptions:
    collection, threads, verifier_keys, against, expect, from_block, stop
);

fields!(blockdb::VerifyReport:
    collections, faults, not_checked, not_compared, interrupted, erased_by, seconds,
    records_per_second, assessment
);
items!(blockdb::VerifyReport: is_clean, into_claim);

fields!(blockdb::Violation: path, rule, found);

items!(blockdb::Watch: stopper, next_within, page);

items!(blockdb::Witness: ask_all, cosign);

fields!(blockdb::WitnessReply: status, body);

fields!(blockdb::WrittenInfo: collection, key, seq, revision);

items!(blockdb::aio::Collection:
    name, put, put_once, get, get_revision, get_as_of, history, count, aggregate, seal, block,
    checkpoint, last_checkpoint, origin, prove, prove_with, consistency, get_verified,
    verify_against, prove_find, describe, stats, configure, set_schema, drop_index, indexes,
    release, release_confirmed, holds, due, get_or_insert, erase, hold, get_many, create_index,
    scan_prefix, scan_range, scan_verified, find_verified, count_verified, make_provable,
    page, explain, count_as
);

items!(blockdb::aio::Db:
    connect, connect_with, create_collection, collection, collections, drop_collection, run,
    run_once, committed, erase_subject, erase_subject_with, export_subject, expire, archive,
    erasures, stats, encryption, encrypt, rotate_master_key, verifier_key, auditor_file, key_pairs,
    rotate_key, rotate_key_with, revoke_key, manage_access, settle, close, recovery,
    is_beside_writer, can_sign, verify, begin, changes, watch
);

items!(blockdb::aio::Transaction:
    id, state, started_at, put, get, get_for_update, scan_prefix, scan_range, find, count,
    aggregate, commit, commit_now, commit_once, commit_record, rollback
);

items!(blockdb::aio::Watch: next);

variants!(blockdb::api::Incoming: Item, Pause);

variants!(blockdb::api::access::AccessRequest:
    CreateToken, Tokens, RevokeToken { name }, SetRole { name, grants }, Roles, RemoveRole { name },
    SetTenant, Tenants, RemoveTenant { name }
);
items!(blockdb::api::access::AccessRequest: is_change, words);

variants!(blockdb::api::access::Answer: Issued, Tokens, Roles, Tenants);
items!(blockdb::api::access::Answer: list, after, shorten, append);

fields!(blockdb::api::access::Grant: may, on);

fields!(blockdb::api::access::IssuedToken: token, info);

fields!(blockdb::api::access::NewTenant:
    name, prefix, records_max, bytes_max, requests_per_second, feeds_max
);

fields!(blockdb::api::access::NewToken: name, roles, on, tenant, expires_in_seconds);

variants!(blockdb::api::access::Permission:
    Read, Follow, Prove, Write, Create, Configure, Drop, Purge, Erase, Verify, Audit, Backup,
    Operate, Grant
);
items!(blockdb::api::access::Permission: ALL, as_str, about, parse, is_administrative);

items!(blockdb::api::access::Permissions: has);

fields!(blockdb::api::access::RoleInfo: name, grants, built_in);

fields!(blockdb::api::access::TenantInfo:
    name, prefix, collections, records, records_max, bytes, bytes_max, requests_per_second,
    feeds_max
);

fields!(blockdb::api::access::TokenInfo: name, roles, on, tenant, created_at, expires_at, state);

items!(blockdb::api::calls::Call: cancel);

items!(blockdb::api::calls::Calls: shared, sleep);

items!(blockdb::api::calls::Turn: enter, leave, cancel, ready);

fields!(blockdb::api::catalogue::Administration: name, grpc, http, command, needs);

variants!(blockdb::api::catalogue::On: Database, Collection, Transaction);
items!(blockdb::api::catalogue::On: as_str);

fields!(blockdb::api::catalogue::Operation:
    on, name, about, needs, writes, can_repeat, reports_progress, is_listed, is_urgent, is_of_node,
    is_feed, scope, grpc, http, command, route
);
items!(blockdb::api::catalogue::Operation:
    needs, needs_anywhere, writes, writes_once, reports_progress, unlisted, urgent, of_node, feed,
    scope, grpc, http, command, route_id, body, creates, fails, path, is_audited
);

variants!(blockdb::api::each::Each: Done, Alone);

fields!(blockdb::api::each::Insert: item, request);

trait_items!(blockdb::api::engine::Engine:
    perform, collections, begin, run, outcome, changes_of, watch_of, backup, close, insert, put,
    insert_many, get, get_as_of, get_many, history, scan, scan_each, find, page, explain, count,
    changes, watch, get_verified, scan_verified, leaves_verified, verify_as_client, visit_leaves,
    embedded, database_id, shared_folder, acting_for
);

trait_items!(blockdb::api::engine::Follow: next, stopper);

trait_items!(blockdb::api::engine::Session:
    id, state, started_at, insert, put, get, scan, find, count, aggregate, commit, commit_briefly,
    rollback, again, pace, enter, leave
);

items!(blockdb::api::incoming::Pauses: new, note_item, note_pause, patience);

fields!(blockdb::api::info::SettingsInfo:
    block_records, seal_interval_ms, revisions, key_field, compression, flush_bytes,
    flush_interval_ms, retain_min_days, retain_max_days, ended_field, personal_keys, columns,
    provable, time_field, time_format, time_zone
);
items!(blockdb::api::info::SettingsInfo: event_time);

fields!(blockdb::api::mark::Mark: time_us, id, seq);
items!(blockdb::api::mark::Mark: at_time, encode, decode);

trait_items!(blockdb::api::operation::Answer: hide, complete);

fields!(blockdb::api::operation::Context: database, actor, guard, control);
items!(blockdb::api::operation::Context: may_see_documents);

fields!(blockdb::api::operation::Control: progress, stop, threads);
items!(blockdb::api::operation::Control: is_stopped);

trait_items!(blockdb::api::operation::Execution:
    facts, path, collection, object, hold, check_limits, control, run, arguments, answered, hide
);

fields!(blockdb::api::operation::Generic: perform, arguments, answer);

fields!(blockdb::api::operation::Offer: facts, generic);
items!(blockdb::api::operation::Offer: perform, typed);

trait_items!(blockdb::api::operation::Operation:
    FACTS, collection, object, hold, facts, check_limits, run
);

fields!(blockdb::api::operation::RouteFacts: id, body, creates, errors);

variants!(blockdb::api::operation::Scope: Named, AllGroups, Directory, RootGroup);

fields!(blockdb::api::operation::access::ManageAccess: act);

fields!(blockdb::api::operation::aggregation::AggregateRecords: collection, query);

fields!(blockdb::api::operation::aggregation::GroupList: groups, left_out);

fields!(blockdb::api::operation::answers::AnswerPiece: answer, next_cursor);

fields!(blockdb::api::operation::answers::MakeProvable: collection, index, sum);

fields!(blockdb::api::operation::answers::ProveFind:
    collection, filter, history, totals, sum, as_of_seq, since, last, cursor, period
);
items!(blockdb::api::operation::answers::ProveFind: question);

fields!(blockdb::api::operation::collections::Configure: collection, changes);

fields!(blockdb::api::operation::collections::CreateCollection:
    name, settings, schema, if_not_exists
);

fields!(blockdb::api::operation::collections::Describe: collection);

fields!(blockdb::api::operation::collections::DropCollection: collection, purge);

fields!(blockdb::api::operation::collections::Dropped: dropped_at, size, root, erased);

fields!(blockdb::api::operation::collections::StatsOfCollection: collection);

fields!(blockdb::api::operation::database::KeyLines: lines);

fields!(blockdb::api::operation::database::Verify:
    collection, verifier_key, against, expect, from_block
);

fields!(blockdb::api::operation::erased::ErasedPage: erasures, next);

fields!(blockdb::api::operation::erased::ListErased:
    collection, after, until, by_key, key, from_erasure, from_seq
);

fields!(blockdb::api::operation::erasure::Due: collection, days);

fields!(blockdb::api::operation::erasure::Erase:
    collection, keys, reason, revision, all_revisions, background
);

fields!(blockdb::api::operation::erasure::EraseSubject:
    subject, reason, tenant, on, all_revisions, dry_run
);

fields!(blockdb::api::operation::erasure::ErasureText: text);

fields!(blockdb::api::operation::erasure::HoldList: holds);

fields!(blockdb::api::operation::erasure::Holds: collection);

fields!(blockdb::api::operation::erasure::ReleaseHold: collection, hold, confirm);

fields!(blockdb::api::operation::erasure::SetHold: collection, name, keys, filter);

fields!(blockdb::api::operation::expiry::Expire: confirm);

fields!(blockdb::api::operation::proofs::Block: collection, block);

fields!(blockdb::api::operation::proofs::Checkpoint: collection, last);

fields!(blockdb::api::operation::proofs::Consistency: collection, from_size, to_size);

fields!(blockdb::api::operation::proofs::ConsistencyPath: from_size, to_size, path);

fields!(blockdb::api::operation::proofs::Origin: collection);

fields!(blockdb::api::operation::proofs::OriginName: origin);

fields!(blockdb::api::operation::proofs::Prove: collection, key, revision, since, block, cose);

fields!(blockdb::api::operation::proofs::Proven: receipt);

fields!(blockdb::api::operation::proofs::Seal: collection);

fields!(blockdb::api::operation::proofs::Sealed: block);

fields!(blockdb::api::operation::proofs::Signed: note);

fields!(blockdb::api::operation::schemas::CreateIndex:
    collection, name, fields, unique, sparse, background, if_not_exists
);

fields!(blockdb::api::operation::schemas::DropIndex: collection, index);

fields!(blockdb::api::operation::schemas::IndexList: indexes);

fields!(blockdb::api::operation::schemas::Indexes: collection);

fields!(blockdb::api::operation::schemas::SchemaSet: version);

fields!(blockdb::api::operation::schemas::SetSchema: collection, schema);

fields!(blockdb::api::operation::subjects::ExportSubject:
    subject, tenant, on, all_revisions, cursor
);

fields!(blockdb::api::operation::witnesses::AddCosignatures:
    collection, note, witnesses, witnesses_min
);

fields!(blockdb::api::operation::witnesses::Added: witnesses);

fields!(blockdb::api::operation::witnesses::LastCosigned: collection);

items!(blockdb::api::parts::Revisions: of_key, is_empty, cursor_of);

items!(blockdb::api::parts::Snapshot: of_keys, get, cursor);

fields!(blockdb::api::place::Span: after, until);

items!(blockdb::api::remote::Credentials: meant_for);

trait_items!(blockdb::api::remote::Observer: note_read, note_write, is_http2, poll_again);

items!(blockdb::api::remote::Remote: connect, dialing, dialing_later);

items!(blockdb::api::remote::Security: credentials, endpoint);

items!(blockdb::api::remote::lanes::Sent: end);

items!(blockdb::api::remote::lanes::Writes: draw_client, begin, header);

variants!(blockdb::api::remote::pool::Use: Call, Stream, Upload);
items!(blockdb::api::remote::pool::Use: of);

items!(blockdb::api::retries::Pace: of, real);

items!(blockdb::api::retries::Retries: begin, next);

items!(blockdb::api::transaction::Running: here, enter_remote, leave_remote, remote);

variants!(blockdb::api::version::Expected: Anything, Absent, Present, OneOf, NoneOf);

variants!(blockdb::api::version::Known: Revision, Version);

fields!(blockdb::api::version::Version: collection, incarnation, seq, revision);

items!(blockdb::api::witness::Exchange: begin, request, take);

variants!(blockdb::api::witnessed::Waited: Needless, Signed, TooLong);

items!(blockdb::api::witnessed::WitnessWait: begin, require, for_proof);

items!(blockdb::document::Route: as_written, cut_at_every_dot, text, steps, inside, ends_at, names);

items!(blockdb::document::Unescaped: of, route);

items!(blockdb::document::fields::FieldPath:
    parse, split_list, is_nested, names, likely_names, as_str, reading, as_in_earlier_versions,
    routes, can_begin_with, is_or_passes
);

variants!(blockdb::document::fields::Reached: One, Many);
items!(blockdb::document::fields::Reached:
    MISSING, in_object, in_document, in_one_array, values, is_missing, into_value
);

variants!(blockdb::document::fields::Reading: Number, Time);
items!(blockdb::document::fields::Reading: read);

variants!(blockdb::document::fields::Target: Key, Seq, Time, Actor, Revision, Transaction, Field);
items!(blockdb::document::fields::Target: parse, as_str, is_always_there, field);

fields!(blockdb::document::fields::decimal::Decimal: is_negative, first, scale);
items!(blockdb::document::fields::decimal::Decimal:
    parse, of_sum, of, digits, precision, last, compare, text, closest, exact
);

variants!(blockdb::document::mistake::End: At, Missing, Unknown);

items!(blockdb::proof::Acceptance: of);

fields!(blockdb::proof::AddCheckpoint: old_size, path, note);
items!(blockdb::proof::AddCheckpoint: parse);

fields!(blockdb::proof::Assessment: requirements);
items!(blockdb::proof::Assessment:
    signers, predecessor, records, incomplete, own_clock, stamped, witnesses, standing, deciding,
    summary, to_result, is_proven, warnings, is_green, worst_first, in_order
);

fields!(blockdb::proof::BlockHeader: id, previous_hash, first_seq, count, merkle_root, timestamp);
items!(blockdb::proof::BlockHeader: body, decode, leaf, hash);

fields!(blockdb::proof::BlockProof: leaf, proof, body);

fields!(blockdb::proof::CheckOptions: since, origin, key, witnesses_min, known);
items!(blockdb::proof::CheckOptions: of_record);

fields!(blockdb::proof::Checkpoint: origin, size, root, extensions);
items!(blockdb::proof::Checkpoint: new, parse_text, sign);

fields!(blockdb::proof::ConsistencyProof: held_size, path);

fields!(blockdb::proof::CoseClaims: issuer, subject);

fields!(blockdb::proof::CoseHeaders: kid, claims);

variants!(blockdb::proof::CoseProof:
    Inclusion { size, index, path }, Consistency { old_size, new_size, path }
);

fields!(blockdb::proof::CoseReceipt: headers, proof, signature);
items!(blockdb::proof::CoseReceipt:
    sign, sign_with, message, size, encode, decode, verify_entry, verify_leaf, verify_consistency
);

variants!(blockdb::proof::CoseStanding: Absent, PathHolds, Signed);

fields!(blockdb::proof::Cosigner: name, time_s);

fields!(blockdb::proof::Erasure: positions, records, keys, reason);
items!(blockdb::proof::Erasure: to_document, from_document);

fields!(blockdb::proof::ErasureLeaf: seq, first, last);

fields!(blockdb::proof::Erasures: positions, leaves, records, keys);
items!(blockdb::proof::Erasures: add, contains, note_revision, leaves_about);

items!(blockdb::proof::Frontier: new, from_peaks, push, extend, size, root, peaks);

trait_items!(blockdb::proof::HashSource: node, edge);

fields!(blockdb::proof::KeptCheckpoint: checkpoint, note);
items!(blockdb::proof::KeptCheckpoint: parse_all);

variants!(blockdb::proof::KeyKind: Log, Witness, Cose);

fields!(blockdb::proof::Leaf:
    kind, seq, collection, key, revision, prev_seq, time_us, schema, txn, actor, commit_alg,
    commitment, body_len
);
items!(blockdb::proof::Leaf: as_ref, encode, decode);

variants!(blockdb::proof::LeafKind: Genesis, Record, BlockHeader, Erasure, Settings, Incarnation);
items!(blockdb::proof::LeafKind: from_number);

fields!(blockdb::proof::LeafRef:
    kind, seq, collection, key, revision, prev_seq, time_us, schema, txn, actor, commit_alg,
    commitment, body_len
);
items!(blockdb::proof::LeafRef: key_and_document, to_owned, check_body, check_commitment);

fields!(blockdb::proof::LogName: name, number);
items!(blockdb::proof::LogName: of, collection, database);

items!(blockdb::proof::Note: push, put, signed_by, parse, text, signatures, signers);

fields!(blockdb::proof::NoteSignature: name, key_id, signature);
items!(blockdb::proof::NoteSignature: parse);

fields!(blockdb::proof::Opening: salt, body);

items!(blockdb::proof::Positions:
    all, is_all, push_last, runs, iter, is_empty, count, first, last, contains, first_from, meets,
    within, add, remove
);

variants!(blockdb::proof::Progress: Same, Ahead, Behind);

fields!(blockdb::proof::RangeProof: left, right);

fields!(blockdb::proof::Reader: keys, now_us, collection, complete_until_us, has_state);
items!(blockdb::proof::Reader:
    receipt, answer, assess_result, assess_period, assess_time, new, assess_log
);

fields!(blockdb::proof::Receipt: leaf, proof, opening, cose, block, since);
items!(blockdb::proof::Receipt: new, encode, decode, read, to_json, from_json, files);

variants!(blockdb::proof::Refusal:
    Malformed, UnknownLog, Unsigned, Shrunk, OtherSize, Inconsistent
);
items!(blockdb::proof::Refusal: status, media_type);

fields!(blockdb::proof::Removal: kind, records, first_time, last_time, actor, reason, is_remainder);

variants!(blockdb::proof::RemovalKind: Erased, Expired, Purged);

items!(blockdb::proof::Removals: add_purge, records);

variants!(blockdb::proof::Replacement:
    Restored { earlier, size, time }, Recovered { earlier, size, time }, Created { earlier },
    Unknown
);
items!(blockdb::proof::Replacement: may_contain);

fields!(blockdb::proof::Requirement: topic, standing, is_required, is_warning, text);

trait_items!(blockdb::proof::Signer: verifier, sign);

items!(blockdb::proof::SigningKey: from_seed, parse, to_text, name, kind, verifier, cosign);

variants!(blockdb::proof::Standing: Proven, Claimed, Open, Failed);
items!(blockdb::proof::Standing: label);

fields!(blockdb::proof::Submission: old_size, checkpoint, note);
items!(blockdb::proof::Submission: check);

fields!(blockdb::proof::TlogProof: extra, index, path, checkpoint);
items!(blockdb::proof::TlogProof: parse, verify);

fields!(blockdb::proof::Verdict:
    origin, collection, key, leaf, body, body_matches, size, root, witnesses, cose, block, since,
    replaces
);

items!(blockdb::proof::VerifiedCheckpoint:
    verify, checkpoint, note, log_key_ids, newer_key_id, witnesses
);

items!(blockdb::proof::VerifierKey:
    new, new_ml_dsa_44, parse, name, id, kind, as_bytes, public_bytes, until, revoked_after, covers,
    for_origin, to_pem, verify
);

items!(blockdb::proof::VerifierKeys:
    of_file, has_secret, new, parse, require_only_logs, add_rule, accept, separates, successor,
    has_given_up, require_witnesses, add_witnesses, checkpoints, checkpoints_of, checkpoint_for,
    keep, without_requirements, witnesses_min, witness_count, skipped, push, is_empty, iter, logs,
    cose, witnesses
);

items!(blockdb::proof::WitnessKey: from_seed, parse, to_text, name, verifiers, cosign);

fields!(blockdb::proof::answer::Amount: digits, power);
items!(blockdb::proof::answer::Amount: of);

fields!(blockdb::proof::answer::Answer: head, pages);
items!(blockdb::proof::answer::Answer: encode, decode);

fields!(blockdb::proof::answer::AnswerVerdict:
    claim, collection, checkpoint, witnesses, since, replaces, auditor, records, totals, expected
);

fields!(blockdb::proof::answer::Audited: seq, leaf_hash, end, root, map);
items!(blockdb::proof::answer::Audited: vouches_for, sign);

fields!(blockdb::proof::answer::Bound: bytes, seq);
items!(blockdb::proof::answer::Bound: before, is_above);

fields!(blockdb::proof::answer::Checker: claim);
items!(blockdb::proof::answer::Checker: new, rest, skip_to, page, is_complete, finish);

fields!(blockdb::proof::answer::Claim:
    question, definition, statement, map, time_us, covered, erased, facts, other_types
);
items!(blockdb::proof::answer::Claim: require, require_for, earlier_position, assess);

variants!(blockdb::proof::answer::Content: Whole { value, seq, by, blind }, Cut { bytes, rest });

items!(blockdb::proof::answer::Definition:
    new, is_of_keys, fields, sum, encode, put_value, amount, check
);

fields!(blockdb::proof::answer::Entry: value, seq, by);

variants!(blockdb::proof::answer::Fate: Shown, Erased, Replaced, Unrelated);
items!(blockdb::proof::answer::Fate: assess);

variants!(blockdb::proof::answer::Form: Records, History, Totals);
items!(blockdb::proof::answer::Form: of, as_str);

fields!(blockdb::proof::answer::FoundRecord: key, leaf, content);

fields!(blockdb::proof::answer::Head: question, map, checkpoint, leaves, path, since);
items!(blockdb::proof::answer::Head: is_stale, encode);

items!(blockdb::proof::answer::Kinds: TEXT, DECIMAL_TEXT, TIME_TEXT, TIME_NUMBER, add);

fields!(blockdb::proof::answer::LogFacts: ended_field, ended_before, expired, followed_until, gaps);
items!(blockdb::proof::answer::LogFacts: to_document, is_claimed, of_leaf, is_expiry, line);

fields!(blockdb::proof::answer::Page: from, to, runs, leaves, path);
items!(blockdb::proof::answer::Page: encode);

items!(blockdb::proof::answer::Pieces: head);

fields!(blockdb::proof::answer::Question: filter, form, as_of_seq);
items!(blockdb::proof::answer::Question: counts_ended, key, fits, check, window, types_line);

variants!(blockdb::proof::answer::Running: Absent, Hidden, Open);

fields!(blockdb::proof::answer::ShownEntry: content, running);

fields!(blockdb::proof::answer::ShownLeaf: leaf, opening);

fields!(blockdb::proof::answer::ShownRun: count, below, inside, entries, path);
items!(blockdb::proof::answer::ShownRun: positions);

fields!(blockdb::proof::answer::StatedMap: definition, kinds, ends, root);
items!(blockdb::proof::answer::StatedMap: runs);

fields!(blockdb::proof::answer::Statement: end, erased, maps);
items!(blockdb::proof::answer::Statement: to_document, is_claimed, of_leaf);

items!(blockdb::proof::answer::Sum: from_bytes, to_bytes);

fields!(blockdb::proof::answer::Totals: count, sum);
items!(blockdb::proof::answer::Totals: with, plus, minus);

fields!(blockdb::proof::answer::followed::Gap: since, until);
items!(blockdb::proof::answer::followed::Gap: of_list, of_record, to_list, overlaps, assess);

items!(blockdb::proof::answer::hashes::Masks: new, first_totals, mask);

fields!(blockdb::proof::assessment::Shown: checkpoint, witnesses, proof, replaces);

items!(blockdb::proof::batch::LeafBatch: push, len, leaves, hash_into, clear);

fields!(blockdb::proof::note::Signer: key, time_s);

fields!(blockdb::proof::period::Period:
    question, seqs, time_us, is_closed, records, erased, replaced, replaced_later, began_us, cut_us,
    gaps
);
items!(blockdb::proof::period::Period: of, asked, assess);

fields!(blockdb::proof::period::PeriodVerdict: period, collection, checkpoint, witnesses, replaces);

fields!(blockdb::proof::tile::TileSpan: level, first, count);

fields!(blockdb::proof::timestamp::EarlierStamp: authority, text, path, token);
items!(blockdb::proof::timestamp::EarlierStamp: to_line, of_line, check_contains);

variants!(blockdb::proof::tlog_tiles::TileContent: Hashes { level }, Entries);

fields!(blockdb::proof::tlog_tiles::TilePath: content, index, width);
items!(blockdb::proof::tlog_tiles::TilePath: hash_bytes, parse);
