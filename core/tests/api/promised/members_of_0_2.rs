//! The public members that version 0.2 has added to those of `members.rs`, which has the macros.

fields!(blockdb::BackupRetention: last, daily, weekly, monthly);
items!(blockdb::BackupRetention: retained_times, retained_times_with_partial);

fields!(blockdb::BackupState: time, is_partial);

items!(blockdb::CollectionOptions: index);

fields!(blockdb::DatabaseStats: waiting_for_locks);

fields!(blockdb::ErasureInfo: reason);

fields!(blockdb::FieldChange: migrated);

items!(blockdb::Find: skip);

fields!(blockdb::FindQuery: skip, limit);
items!(blockdb::FindQuery: sort, skip);

trait_items!(blockdb::IntoItem: try_into_item);

variants!(blockdb::LogPosition: Seq, Time);
items!(blockdb::LogPosition: parse);

trait_items!(blockdb::Model: to_document);

items!(blockdb::QueryWarnings: take);

variants!(blockdb::Reason: DeclarationDiffers, TransactionLost);

items!(blockdb::Record: cursor);

fields!(blockdb::RestoreReport: since, source, is_earlier);

items!(blockdb::SettingsInfo: is_followed);

items!(blockdb::Timestamp: now);

items!(blockdb::TransactionFind: skip);

fields!(blockdb::VerifiedBackup: place, states, master_key, faults, not_marked);

fields!(blockdb::Warning: code, field, count, is_exact, message, since, until);
items!(blockdb::Warning: UNFIT_VALUES, UNKNOWN_FIELD);

items!(blockdb::access_control::AccessRequest: audit_operation_and_object);

variants!(blockdb::access_control::AccessResult: Issued, Tokens, Roles, Tenants);
items!(blockdb::access_control::AccessResult:
    list_request, skip_past_name, truncate_to_page, append
);

items!(blockdb::aio::Collection:
    blocking, warnings_at, warnings_between, checkpoint_verified, leaves_verified,
    take_proof_warnings, find_as, aggregate_tallying, diff_revisions
);

items!(blockdb::aio::Db: blocking, refreshed);

items!(blockdb::aio::Find:
    sort, sort_by, fields, skip, limit, first, all, all_revisions, tallying, stream, count, page,
    explain
);

items!(blockdb::aio::Transaction: collection, blocking);

items!(blockdb::aio::TransactionCollection:
    put, get, get_for_update, scan_prefix, scan_range, find_as, count, aggregate
);

items!(blockdb::aio::TransactionFind:
    sort, sort_by, fields, skip, limit, first, all, stream, count
);

items!(blockdb::aio::Watch: stopper);

variants!(blockdb::api::BulkInput: Item, Pause);

items!(blockdb::api::bulk_input::BatchTimer: new, record_item, record_pause, time_until_pause);

fields!(blockdb::api::bulk_input::BulkInsertOptions: batch, skip_policy);

fields!(blockdb::api::bulk_input::SkipPolicy: on_error, should_skip_identical);

items!(blockdb::api::calls::CallExecutor: shared, sleep);

items!(blockdb::api::calls::CallerDrivenCall: enter, leave, cancel, ready);

fields!(blockdb::api::catalogue::AdminOperation: name, grpc, http, command, needs);

items!(blockdb::api::catalogue::Operation:
    needs_either, needs_in_any_collection, writes_idempotently, hidden_from_api_docs,
    bypasses_admission_queue, node_local, endless_feed, cli_command, openapi_operation_id,
    http_body_argument, http_created_path, error_codes
);

variants!(blockdb::api::catalogue::OperationTarget: Database, Collection, Transaction);
items!(blockdb::api::catalogue::OperationTarget: as_str);

trait_items!(blockdb::api::engine::ChangeFeed: next, stopper);

trait_items!(blockdb::api::engine::Engine: insert_by_rules);

trait_items!(blockdb::api::engine::TransactionSession:
    id, state, started_at, insert, put, get, scan, find, count, aggregate, commit, rollback,
    was_aborted, again, pace, enter, leave
);

fields!(blockdb::api::feed_position::FeedPosition: time_us, id, seq);
items!(blockdb::api::feed_position::FeedPosition: at_time, encode, decode);

fields!(blockdb::api::operation::DynamicDispatch: perform, arguments, answer);

fields!(blockdb::api::operation::OperationContext: database, actor, guard, control);
items!(blockdb::api::operation::OperationContext: may_see_documents);

fields!(blockdb::api::operation::OperationControl: progress, stop, threads);
items!(blockdb::api::operation::OperationControl: is_stopped);

trait_items!(blockdb::api::operation::OperationExecution:
    facts, path, collection, object, hold, check_limits, control, run, arguments, answered, hide
);

fields!(blockdb::api::operation::OperationRegistration: facts, generic);
items!(blockdb::api::operation::OperationRegistration: perform, implemented_by_engine);

trait_items!(blockdb::api::operation::OperationResponse: hide, complete);

variants!(blockdb::api::operation::OperationScope: Named, AllGroups, Directory, RootGroup);

fields!(blockdb::api::operation::RouteSpec: id, body, creates, errors);

fields!(blockdb::api::operation::answers::CompletenessProofChunk: answer, next_cursor);

fields!(blockdb::api::operation::answers::PeriodCursor:
    origin, size, first_seq, end_seq, next_seq, coverage_seq
);

fields!(blockdb::api::operation::answers::PeriodProofChunk: bytes, cursor);

items!(blockdb::api::operation::answers::ProveFind: proven_query);

fields!(blockdb::api::operation::answers::ProvePeriod: collection, filter, last, cursor, stop_seq);
items!(blockdb::api::operation::answers::ProvePeriod: fetch_chunk);

fields!(blockdb::api::operation::collections::ConfigureCollection: collection, changes);

fields!(blockdb::api::operation::collections::CreateCollection: indexes, model_fields, update);

fields!(blockdb::api::operation::collections::DescribeCollection: collection);

fields!(blockdb::api::operation::collections::DropCollectionResponse:
    dropped_at, size, root, erased
);

fields!(blockdb::api::operation::collections::GetCollectionStats: collection);

fields!(blockdb::api::operation::collections::IndexDeclaration:
    name, fields, unique, sparse, background
);

fields!(blockdb::api::operation::database::VerifierKeyResponse: lines);

fields!(blockdb::api::operation::database::VerifyDatabase:
    collection, verifier_key, against, expect, from_block
);

fields!(blockdb::api::operation::erasure::CountDueRecords: collection, days);

fields!(blockdb::api::operation::erasure::EraseRecords:
    collection, keys, reason, revision, all_revisions, background
);

fields!(blockdb::api::operation::erasure::ErasureFileResponse: text);

fields!(blockdb::api::operation::erasure::ListHolds: collection);

fields!(blockdb::api::operation::expiry::ExpireRecords: confirm);

fields!(blockdb::api::operation::followed_tables::CheckCoverage: collection, first_us, last_us);

fields!(blockdb::api::operation::followed_tables::ClaimForFollower: collection, journal);

fields!(blockdb::api::operation::followed_tables::FollowerOwnership: journal);

fields!(blockdb::api::operation::followed_tables::GetJournal: collection);

fields!(blockdb::api::operation::imports::GetImportProfile: collection);

fields!(blockdb::api::operation::imports::SwapImportProfile: collection, expected, next);

fields!(blockdb::api::operation::proofs::CheckpointResponse: note);

fields!(blockdb::api::operation::proofs::GetOrigin: collection);

fields!(blockdb::api::operation::proofs::OriginResponse: origin);

fields!(blockdb::api::operation::proofs::ProveConsistency: collection, from_size, to_size);

fields!(blockdb::api::operation::proofs::ProveRecord:
    collection, key, revision, since, block, cose
);

fields!(blockdb::api::operation::proofs::ReceiptResponse: receipt);

fields!(blockdb::api::operation::proofs::SealBlock: collection);

fields!(blockdb::api::operation::proofs::SealResponse: block);

fields!(blockdb::api::operation::schemas::ListIndexes: collection);

fields!(blockdb::api::operation::schemas::SetSchemaResponse: version);

fields!(blockdb::api::operation::witnesses::AddCosignaturesResponse: witnesses);

fields!(blockdb::api::operation::witnesses::GetLastCosigned: collection);

items!(blockdb::api::retries::RetryState: begin, after_failure);

items!(blockdb::api::retries::RetryTimer: from_host, real);

items!(blockdb::api::transaction::EnclosingTransactions:
    current, enter_remote, leave_remote, current_remote_ids
);

items!(blockdb::api::witness::CosignExchange: begin, next_request_body, handle_reply);

fields!(blockdb::api::witnessed::ProofRecipient: keys, has_server);
items!(blockdb::api::witnessed::ProofRecipient:
    issue_receipt, issue_completeness_proof, unwitnessed_error, missing_witnesses_advice,
    consistency_proof_to
);

items!(blockdb::api::witnessed::WitnessWait: wait_until_cosigned, wait_for_proof_cosignatures);

variants!(blockdb::api::witnessed::WitnessWaitOutcome: Needless, Signed, TooLong);

items!(blockdb::proof::Assessment:
    warn_if_signers_revoked, warn_if_log_may_replace_earlier, headline, lines, footnote,
    add_proven_records, add_genuine_records, add_clock_caveat, add_time_stamp, assess_witnesses,
    demand, from_other_query_error
);

variants!(blockdb::proof::CheckStatus: Proven, Claimed, Open, Failed);
items!(blockdb::proof::CheckStatus: label);

variants!(blockdb::proof::CheckpointRelation: Same, Ahead, Behind);

variants!(blockdb::proof::CoseStatus: Absent, PathHolds, Signed);

fields!(blockdb::proof::Reader: memory);

items!(blockdb::proof::Replacement: description_for_reader);

items!(blockdb::proof::VerifierKeys: remove_witnesses, lists_as_earlier_state);

items!(blockdb::proof::answer::AnswerDecoder: read_header);

fields!(blockdb::proof::answer::AnswerHeader: question, map, checkpoint, leaves, path, since);
items!(blockdb::proof::answer::AnswerHeader: is_stale, encode);

fields!(blockdb::proof::answer::AuditedCommitment: seq, leaf_hash, end, root, map);
items!(blockdb::proof::answer::AuditedCommitment: vouches_for, sign);

items!(blockdb::proof::answer::Checker: remaining_range, verify_page);

fields!(blockdb::proof::answer::Claim: as_of_us);
items!(blockdb::proof::answer::Claim: complete_until_us);

items!(blockdb::proof::answer::Definition: is_key_map);

fields!(blockdb::proof::answer::LogFacts: coverage, journal);
items!(blockdb::proof::answer::LogFacts: from_coverage, is_marked_in_leaf, from_leaf);

fields!(blockdb::proof::answer::MapCommitment: end, erased, maps);
items!(blockdb::proof::answer::MapCommitment: to_document, is_marked_in_leaf, from_leaf);

fields!(blockdb::proof::answer::ProvenQuery: filter, form, as_of_seq);
items!(blockdb::proof::answer::ProvenQuery:
    counts_soft_deleted, key, fits, check, window, types_line
);

variants!(blockdb::proof::answer::ReceiptOutcome: Shown, Erased, Replaced, Unrelated);
items!(blockdb::proof::answer::ReceiptOutcome: assess);

variants!(blockdb::proof::answer::RunningTotals: Absent, Hidden, Open);

items!(blockdb::proof::answer::Totals: with_entry);

items!(blockdb::proof::answer::ValueKinds: TEXT, DECIMAL_TEXT, TIME_TEXT, TIME_NUMBER, add);

fields!(blockdb::proof::answer::followed::ColumnChange: name, before, after, is_migrated);

fields!(blockdb::proof::answer::followed::Coverage: since, until, gaps, migrations);
items!(blockdb::proof::answer::followed::Coverage:
    to_object, from_object, warnings_between, is_lagging_at, assess
);

variants!(blockdb::proof::answer::followed::CoverageWarning: Early, Gap, Migration, Erased, Behind);
items!(blockdb::proof::answer::followed::CoverageWarning: code, period, message_for);

items!(blockdb::proof::answer::followed::Gap: list_from_value, list_from_record, is_preserved_in);

items!(blockdb::proof::answer::hashes::Masks: initial_totals, mask_message);

variants!(blockdb::proof::assessment::HistoryMatch: Same, Continues, Other, Unknown, First);

fields!(blockdb::proof::assessment::Line: topic, rank, text);

fields!(blockdb::proof::assessment::PresentedCheckpoint: checkpoint, witnesses, proof, replaces);

variants!(blockdb::proof::assessment::Rank: Failed, Missing, Warning, Note, Proven);
items!(blockdb::proof::assessment::Rank: label);

trait_items!(blockdb::proof::assessment::VerifiedHistory: recall, warnings);

items!(blockdb::proof::keys::LogStateHash: of, to_key_file_line);

fields!(blockdb::proof::period::Period:
    count, erased_earlier, unopened_erasures, coverage, earlier
);
items!(blockdb::proof::period::Period:
    check_matches_query, times, uses_source_times, is_unfinished, add_unmet_requirements
);

fields!(blockdb::proof::period::stream::RunLeaf: leaf, opening);

items!(blockdb::proof::period::stream::StreamCheck:
    new, head, verified_checkpoint, verify, add, finish
);

items!(blockdb::proof::period::stream::StreamSummary: new, add_frames, finish);

fields!(blockdb::proof::period::stream::VerifiedRun: earlier_revisions);

items!(blockdb::proof::timestamp::EarlierStamp: from_signature_line);

items!(blockdb::proof::tlog_tiles::TilePath: hash_file_bytes);
