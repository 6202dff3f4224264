//! The public paths that version 0.2 has added to those of `paths.rs`.

#![allow(unused_imports, reason = "an import fails if its path is gone")]

use blockdb::access_control::{
    AccessRequest as _, AccessResult as _, Grant as _, IssuedToken as _, NewTenant as _,
    NewToken as _, Permission as _, Permissions as _, RoleInfo as _, TenantInfo as _,
    TokenInfo as _,
};
use blockdb::aio::{
    Find as _, FindArgument as _, TransactionCollection as _, TransactionFind as _,
};
use blockdb::api::access::AccessResult as _;
use blockdb::api::aio::{
    Find as _, FindArgument as _, TransactionCollection as _, TransactionFind as _,
};
use blockdb::api::bulk_input::{
    BATCH_DELAY_US_MAX as _, BatchTimer as _, BulkInput as _, BulkInsertOptions as _,
    SkipPolicy as _,
};
use blockdb::api::calls::{
    CallExecutor as _, CallFuture as _, CallerDrivenCall as _, current_cancellation_flag as _,
    run_blocking as _, start_inline as _,
};
use blockdb::api::catalogue::{
    ADMIN_OPERATIONS as _, AdminOperation as _, OperationTarget as _, required_permissions as _,
};
use blockdb::api::engine::{
    ChangeFeed as _, OnBatchCommitted as _, ReadOnlyOpener as _, RecordVisitor as _,
    TransactionSession as _,
};
use blockdb::api::feed_position::FeedPosition as _;
use blockdb::api::leaves::ERASURE_SEARCH_LEAVES_MAX as _;
use blockdb::api::operation::answers::{
    CompletenessProofChunk as _, PeriodCursor as _, PeriodProofChunk as _, ProvePeriod as _,
};
use blockdb::api::operation::collections::{
    ConfigureCollection as _, DescribeCollection as _, DropCollectionResponse as _,
    GetCollectionStats as _, IndexDeclaration as _,
};
use blockdb::api::operation::database::{
    GetDatabaseStats as _, VerifierKeyResponse as _, VerifyDatabase as _, format_key_lines as _,
};
use blockdb::api::operation::encryption::{EncryptDatabase as _, GetEncryptionStatus as _};
use blockdb::api::operation::erasure::{
    CountDueRecords as _, EraseRecords as _, ErasureFileResponse as _, ListHolds as _,
};
use blockdb::api::operation::expiry::ExpireRecords as _;
use blockdb::api::operation::followed_tables::{
    CheckCoverage as _, ClaimForFollower as _, FollowerOwnership as _, GetJournal as _,
    OPERATIONS as _,
};
use blockdb::api::operation::imports::{
    GetImportProfile as _, OPERATIONS as _, SwapImportProfile as _,
};
use blockdb::api::operation::proofs::{
    CheckpointResponse as _, GetOrigin as _, OriginResponse as _, ProveConsistency as _,
    ProveRecord as _, ReceiptResponse as _, SealBlock as _, SealResponse as _,
    fetch_consistency_path as _,
};
use blockdb::api::operation::schemas::{ListIndexes as _, SetSchemaResponse as _};
use blockdb::api::operation::text::{HexHash as _, Rfc3339Time as _};
use blockdb::api::operation::witnesses::{AddCosignaturesResponse as _, GetLastCosigned as _};
use blockdb::api::operation::{
    ALL_OPERATIONS as _, DynamicDispatch as _, GRPC_PERFORM_METHOD as _, OperationContext as _,
    OperationControl as _, OperationExecution as _, OperationRegistration as _,
    OperationResponse as _, OperationScope as _, OperationSpec as _, OperationTarget as _,
    RouteSpec as _, collection_operation_spec as _, database_operation_spec as _,
    find_operation as _, followed_tables as _, imports as _,
};
use blockdb::api::proofs::checkpoint_relation_name as _;
use blockdb::api::range::Model as _;
use blockdb::api::request::is_request_id_reused as _;
use blockdb::api::retries::{RetryState as _, RetryTimer as _};
use blockdb::api::transaction::EnclosingTransactions as _;
use blockdb::api::trust::{
    is_state_file as _, notes_in_state_file as _, save_evidence as _,
    trusted_note_in_state_file as _,
};
use blockdb::api::witness::{CosignExchange as _, store_cosignatures as _};
use blockdb::api::witnessed::{IssuedProof as _, ProofRecipient as _, WitnessWaitOutcome as _};
use blockdb::api::{
    BulkInput as _, LogPosition as _, Model as _, bulk_input as _, feed_position as _,
};
use blockdb::proof::answer::followed::{
    CHANGE_METADATA_FIELD as _, ColumnChange as _, Coverage as _, CoverageWarning as _,
    JOURNAL_POSITION_KEY as _, LAG_US_MAX as _, MIGRATED_COLUMNS_FIELD as _, changed_columns as _,
    coverage_key as _, is_journal_name as _, is_migrated as _, revision_author as _,
};
use blockdb::proof::answer::period::stream::{
    END_FRAME as _, FRAME_BYTES_MAX as _, PERIOD_FILE_MAGIC as _, RUN_LEAVES_MAX as _,
    RecordCallback as _, RunLeaf as _, StreamCheck as _, StreamSummary as _, VerifiedRun as _,
    encode_file_start as _, is_period_file as _, write_earlier_revisions as _, write_run as _,
};
use blockdb::proof::answer::period::{period_time_range as _, source_time_range as _, stream as _};
use blockdb::proof::answer::{
    AnswerDecoder as _, AnswerHeader as _, AuditedCommitment as _, MapCommitment as _,
    ProvenQuery as _, ReceiptOutcome as _, RunningTotals as _, ValueKinds as _,
    as_of_time_line as _, erasure_signature_line as _,
};
use blockdb::proof::assessment::{
    CheckStatus as _, HistoryMatch as _, Line as _, PresentedCheckpoint as _, Rank as _,
    VerifiedHistory as _, count_with_noun as _,
};
use blockdb::proof::check::CoseStatus as _;
use blockdb::proof::checkpoint::CheckpointRelation as _;
use blockdb::proof::keys::LogStateHash as _;
use blockdb::proof::period::stream::{
    END_FRAME as _, FRAME_BYTES_MAX as _, PERIOD_FILE_MAGIC as _, RUN_LEAVES_MAX as _,
    RecordCallback as _, RunLeaf as _, StreamCheck as _, StreamSummary as _, VerifiedRun as _,
    encode_file_start as _, is_period_file as _, write_earlier_revisions as _, write_run as _,
};
use blockdb::proof::period::{period_time_range as _, source_time_range as _, stream as _};
use blockdb::proof::{CheckStatus as _, CheckpointRelation as _, CoseStatus as _};
use blockdb::{
    BackupRetention as _, BackupState as _, LogPosition as _, Model as _, QueryWarnings as _,
    SettingsInfo as _, VerifiedBackup as _, Warning as _, access_control as _,
};
