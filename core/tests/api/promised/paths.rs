//! Every public path below the crate root, `api`, `document`, `error` and `proof`.

#![allow(unused_imports, reason = "an import fails if its path is gone")]

use blockdb::aio::{Collection as _, Db as _, Stream as _, Transaction as _, Watch as _};
use blockdb::api::access::{
    AccessRequest as _, Answer as _, Grant as _, IssuedToken as _, NewTenant as _, NewToken as _,
    Permission as _, Permissions as _, RoleInfo as _, TenantInfo as _, TokenInfo as _,
};
use blockdb::api::aio::{Collection as _, Db as _, Stream as _, Transaction as _, Watch as _};
use blockdb::api::answers::{
    CheckedAnswer as _, ErasedRevision as _, FindVerifiedOptions as _, ProveFindOptions as _,
    VerifiedCount as _, check_answer as _, check_answer_of as _,
};
use blockdb::api::calls::{
    Call as _, Calls as _, Pending as _, Turn as _, blocking as _, stop_flag as _,
};
use blockdb::api::catalogue::{
    ADMINISTRATION as _, Administration as _, OPERATIONS as _, On as _, Operation as _, needs as _,
};
use blockdb::api::collection::Collection as _;
use blockdb::api::db::Db as _;
use blockdb::api::diff::{Change as _, ChangeKind as _, Diff as _, FieldChange as _};
use blockdb::api::each::{Each as _, Insert as _, insert_each as _};
use blockdb::api::engine::{
    CollectionInfos as _, Committed as _, Engine as _, Events as _, Follow as _, OpenFiles as _,
    Progress as _, Records as _, Session as _, Visit as _,
};
use blockdb::api::find::{Explain as _, Find as _, FindQuery as _, IntoFilter as _, Page as _};
use blockdb::api::incoming::{Incoming as _, Pauses as _, WAIT_US_MAX as _};
use blockdb::api::info::{
    BlockInfo as _, CollectionInfo as _, IndexInfo as _, MapInfo as _, SchemaInfo as _,
    SettingsInfo as _,
};
use blockdb::api::leaves::{SEARCHED_AT_ONCE as _, VerifiedLeaf as _, VerifiedLeaves as _};
use blockdb::api::mark::Mark as _;
use blockdb::api::operation::access::{ManageAccess as _, OPERATIONS as _};
use blockdb::api::operation::aggregation::{
    AggregateRecords as _, GroupList as _, OPERATIONS as _,
};
use blockdb::api::operation::answers::{
    AnswerPiece as _, MakeProvable as _, OPERATIONS as _, ProveFind as _,
};
use blockdb::api::operation::archive::{Archive as _, OPERATIONS as _};
use blockdb::api::operation::collections::{
    Configure as _, CreateCollection as _, Describe as _, DropCollection as _, Dropped as _,
    OPERATIONS as _, StatsOfCollection as _,
};
use blockdb::api::operation::database::{
    KeyLines as _, OPERATIONS as _, StatsOfDatabase as _, VerifierKey as _, Verify as _,
    lines_of as _,
};
use blockdb::api::operation::encryption::{
    Encrypt as _, Encryption as _, OPERATIONS as _, RotateMasterKey as _,
};
use blockdb::api::operation::erased::{
    ErasedPage as _, ErasureInfo as _, ListErased as _, OPERATIONS as _,
};
use blockdb::api::operation::erasure::{
    Due as _, DueRecords as _, Erase as _, EraseSubject as _, Erased as _, ErasureText as _,
    Erasures as _, HoldInfo as _, HoldList as _, Holds as _, OPERATIONS as _, ReleaseHold as _,
    SetHold as _,
};
use blockdb::api::operation::expiry::{Expire as _, OPERATIONS as _};
use blockdb::api::operation::proofs::{
    Block as _, Checkpoint as _, Consistency as _, ConsistencyPath as _, OPERATIONS as _,
    Origin as _, OriginName as _, Prove as _, Proven as _, Seal as _, Sealed as _, Signed as _,
    path_between as _, prove as _,
};
use blockdb::api::operation::records::OPERATIONS as _;
use blockdb::api::operation::schemas::{
    CreateIndex as _, DropIndex as _, IndexList as _, Indexes as _, OPERATIONS as _,
    SchemaSet as _, SetSchema as _,
};
use blockdb::api::operation::subjects::{EraseSubject as _, ExportSubject as _};
use blockdb::api::operation::text::{Base64 as _, Hexadecimal as _, Time as _, unhex as _};
use blockdb::api::operation::witnesses::{
    AddCosignatures as _, Added as _, LastCosigned as _, OPERATIONS as _,
};
use blockdb::api::operation::{
    ALL as _, Answer as _, Context as _, Control as _, Execution as _, Facts as _, Generic as _,
    Offer as _, On as _, Operation as _, PERFORM as _, RouteFacts as _, Scope as _, access as _,
    aggregation as _, answers as _, archive as _, collections as _, database as _, encryption as _,
    erased as _, erasure as _, expiry as _, find as _, on_collection as _, on_database as _,
    on_transaction as _, perform as _, proofs as _, records as _, schemas as _, subjects as _,
    text as _, witnesses as _,
};
use blockdb::api::operation_list::{
    OperationList as _, OperationResult as _, OperationResults as _,
};
use blockdb::api::operations::{OperationList as _, OperationResult as _, OperationResults as _};
use blockdb::api::parts::{Revisions as _, Snapshot as _, complete as _, complete_in as _};
use blockdb::api::place::{Event as _, LogBound as _, Place as _, Span as _};
use blockdb::api::proofs::{
    Checked as _, check as _, check_with as _, progress_word as _, unpack as _,
};
use blockdb::api::range::{IntoItem as _, KeyBounds as _, Keyed as _};
use blockdb::api::record::{Record as _, RecordRef as _};
use blockdb::api::remote::identity::{
    ANY as _, DATABASE as _, OTHER as _, STREAMS as _, split_database as _,
};
use blockdb::api::remote::inside::INSIDE as _;
use blockdb::api::remote::lanes::{
    GIVEN_UP as _, KEEP_SECONDS as _, Sent as _, WRITE as _, Writes as _, client_of as _, read as _,
};
use blockdb::api::remote::pool::{
    Place as _, Placed as _, Pool as _, REQUESTS_MAX as _, Use as _, connection_window_bytes as _,
};
use blockdb::api::remote::reads::{
    GROUP as _, GROUP_LEADER as _, LEADER as _, LOCAL as _, READS as _, Reads as _, SEEN as _,
};
use blockdb::api::remote::status::{
    decode_error as _, encode_error as _, error_of as _, explain as _, is_lasting as _,
    is_of_server as _, is_unknown_method as _, is_unsent as _, of_connection as _, of_dialled as _,
    status_of as _,
};
use blockdb::api::remote::wire::{
    block as _, bulk as _, document as _, hashes as _, item as _, left_out as _, needed as _,
    object as _, options as _, place as _, query as _, range as _, read_block as _, read_bulk as _,
    read_document as _, read_event as _, read_hashes as _, read_inserted as _, read_item as _,
    read_object as _, read_options as _, read_place as _, read_query as _, read_range as _,
    read_record as _, read_request as _, read_told as _, read_written as _, record as _,
    request as _, told as _, written as _,
};
use blockdb::api::remote::{
    ConnectOptions as _, Credentials as _, Gathered as _, Observer as _, Remote as _,
    Security as _, addresses as _, identity as _, inside as _, lanes as _, pool as _, reads as _,
    status as _, wire as _,
};
use blockdb::api::request::{RequestId as _, is_name_taken as _};
use blockdb::api::results::{
    BulkCause as _, BulkError as _, BulkResult as _, InsertMany as _, Scan as _,
};
use blockdb::api::retries::{Pace as _, Retries as _};
use blockdb::api::transaction::{
    CommitInfo as _, Running as _, Transaction as _, TransactionCollection as _,
    TransactionFind as _, WrittenInfo as _, is_run_again as _,
};
use blockdb::api::trust::{
    Observed as _, Trust as _, held_in_state as _, is_state as _, keep_evidence as _,
    verifier_keys_from_file as _,
};
use blockdb::api::version::{
    Expected as _, Known as _, Version as _, get as _, get_as_of as _, of_written as _, put as _,
};
use blockdb::api::watch::{Stopper as _, Watch as _};
use blockdb::api::witness::{
    Cosigned as _, Exchange as _, Witness as _, WitnessReply as _, store as _,
};
use blockdb::api::witnessed::{Waited as _, WitnessWait as _, require_witnessed as _};
use blockdb::api::{
    AgainstReport as _, BlockInfo as _, BulkCause as _, BulkError as _, BulkResult as _,
    Change as _, ChangeKind as _, Checked as _, Collection as _, CollectionInfo as _,
    CommitInfo as _, ConnectOptions as _, Cosigned as _, Db as _, Diff as _, Event as _,
    Events as _, Explain as _, FieldChange as _, Find as _, FindQuery as _, Incoming as _,
    IndexInfo as _, InsertMany as _, IntoFilter as _, IntoItem as _, KeyBounds as _, Keyed as _,
    LogBound as _, Observed as _, OperationList as _, OperationResult as _, OperationResults as _,
    Page as _, Place as _, Reads as _, Record as _, RecordRef as _, Records as _, RequestId as _,
    Scan as _, SchemaInfo as _, Stopper as _, SubjectOptions as _, Transaction as _,
    TransactionCollection as _, TransactionFind as _, Trust as _, VerifiedLeaf as _,
    VerifiedLeaves as _, Watch as _, Witness as _, WitnessReply as _, WrittenInfo as _,
    access as _, aio as _, answers as _, calls as _, catalogue as _, check as _, check_with as _,
    collection as _, db as _, diff as _, each as _, engine as _, find as _, incoming as _,
    info as _, leaves as _, mark as _, operation as _, operation_list as _, operations as _,
    parts as _, place as _, proofs as _, range as _, record as _, remote as _, request as _,
    results as _, retries as _, transaction as _, trust as _, unpack as _,
    verifier_keys_from_file as _, version as _, watch as _, witness as _, witnessed as _,
};
use blockdb::document::fields::decimal::{Decimal as _, Printed as _, TEXTS as _};
use blockdb::document::fields::order::tag::{
    ARRAY as _, ARRAY_DIGEST as _, BINARY as _, END as _, FALSE as _, NULL as _, NUMBER as _,
    OBJECT as _, STRING as _, TIMESTAMP as _, TRUE as _,
};
use blockdb::document::fields::order::{
    compare as _, complement as _, decode as _, encode as _, encode_prefix as _, encode_text as _,
    encoded_bytes as _, same_type as _, tag as _, type_tags as _,
};
use blockdb::document::fields::path::{FieldPath as _, Target as _, argument as _};
use blockdb::document::fields::reached::Reached as _;
use blockdb::document::fields::reading::{
    EPOCH_SECONDS as _, EPOCH_UNITS as _, NANOS_PER_SECOND as _, Reading as _, nanos as _,
};
use blockdb::document::fields::{
    FieldPath as _, Reached as _, Reading as _, Target as _, decimal as _, order as _, path as _,
    reached as _, reading as _,
};
use blockdb::document::mistake::{End as _, explain as _, find_end as _};
use blockdb::document::{
    Document as _, DocumentRef as _, Object as _, Route as _, Timestamp as _, Unescaped as _,
    Value as _, check_canonical as _, compare_names as _, fields as _, key_from_value as _,
    mistake as _, validate_key as _, write_value_json as _,
};
use blockdb::error::{
    BulkStop as _, Code as _, Error as _, Reason as _, Result as _, Storage as _, Violation as _,
    check_limit as _,
};
use blockdb::proof::answer::followed::{
    ENDED as _, GAPS as _, GAPS_KEY as _, Gap as _, TIME as _, committed as _,
};
use blockdb::proof::answer::hashes::{
    Masks as _, SENTINELS as _, Secret as _, blind as _, chain as _, chain_end as _,
    chain_link as _, counted as _, hash as _, hash_all as _, map_key as _, map_root as _,
    secret_of as _, totals as _,
};
use blockdb::proof::answer::period::{
    Period as _, PeriodVerdict as _, check_period as _, decode as _, encode as _, is_period as _,
    times_of as _,
};
use blockdb::proof::answer::{
    ANSWER_MARK as _, Amount as _, Answer as _, AnswerOptions as _, AnswerVerdict as _,
    Audited as _, Auditor as _, Bound as _, Checker as _, Claim as _, Content as _,
    Definition as _, Entry as _, Fate as _, Form as _, FoundRecord as _, Head as _, Kinds as _,
    LogFacts as _, OTHER_QUESTION as _, Page as _, Pieces as _, Question as _, RUNS_MAX as _,
    Running as _, ShownEntry as _, ShownLeaf as _, ShownRun as _, StatedMap as _, Statement as _,
    Sum as _, Totals as _, after as _, check_answer as _, followed as _, hashes as _,
    is_answer as _, key_bound as _, period as _, results as _,
};
use blockdb::proof::assessment::removals::{
    ENTRIES_MAX as _, Removal as _, RemovalKind as _, Removals as _, expiry_days as _,
    expiry_reason as _, max_days_of as _, requested_reason as _,
};
use blockdb::proof::assessment::{
    Assessment as _, FUTURE_US_MAX as _, Reader as _, Requirement as _, Shown as _, Standing as _,
    relation as _, removals as _, require_collection as _,
};
use blockdb::proof::batch::{LeafBatch as _, commitments as _, hash_leaves as _, parents as _};
use blockdb::proof::check::{
    CheckOptions as _, CoseStanding as _, Verdict as _, check as _, check_receipt as _,
    collection_of as _,
};
use blockdb::proof::checkpoint::{
    Checkpoint as _, ConsistencyProof as _, Cosigner as _, Progress as _, VerifiedCheckpoint as _,
    compare as _,
};
use blockdb::proof::cose::{CoseClaims as _, CoseHeaders as _, CoseProof as _, CoseReceipt as _};
use blockdb::proof::erasure::{Erasure as _, ErasureLeaf as _, Erasures as _};
use blockdb::proof::frontier::Frontier as _;
use blockdb::proof::header::{BlockHeader as _, HEADER_BODY_BYTES_MAX as _, HEADER_SALT as _};
use blockdb::proof::history::{
    Acceptance as _, LogName as _, compare_in_history as _, given_up_log as _, needs_proof as _,
    replaced_log as _, second_history as _, succession as _,
};
use blockdb::proof::keys::{
    KeptCheckpoint as _, KeyKind as _, Signer as _, SigningKey as _, VerifierKey as _,
    VerifierKeys as _, WitnessKey as _, sign_statement as _,
};
use blockdb::proof::leaf::{
    COMMITMENT_SHA256 as _, Leaf as _, LeafKind as _, LeafRef as _, decode_leaf as _,
    encode_leaf as _,
};
use blockdb::proof::merkle::{
    PATH_HASHES_MAX as _, consistency_length as _, inclusion_length as _, inclusion_root as _,
    verify_consistency as _, verify_inclusion as _,
};
use blockdb::proof::multi::{multi_path as _, multi_root as _};
use blockdb::proof::note::{Note as _, NoteSignature as _, Signer as _, check_name as _};
use blockdb::proof::period::{
    Period as _, PeriodVerdict as _, check_period as _, decode as _, encode as _, is_period as _,
    times_of as _,
};
use blockdb::proof::positions::{Positions as _, Run as _};
use blockdb::proof::range::{RangeProof as _, range_proof as _, verify_range as _};
use blockdb::proof::receipt::{
    BlockProof as _, Opening as _, RECEIPT_MEDIA_TYPE as _, Receipt as _,
};
use blockdb::proof::replacement::{Replacement as _, created_line as _, restored_line as _};
use blockdb::proof::source::{
    HashSource as _, consistency_path as _, fold_peaks as _, inclusion_path as _, root_at as _,
};
use blockdb::proof::tile::{
    TILE_HEIGHT as _, TILE_WIDTH as _, TileSpan as _, perfect_root as _, tile_level_hashes as _,
    tile_span as _,
};
use blockdb::proof::timestamp::{EarlierStamp as _, is_timestamp as _, timestamp_line as _};
use blockdb::proof::tlog_proof::TlogProof as _;
use blockdb::proof::tlog_tiles::{
    TileContent as _, TilePath as _, bundle_files as _, decode_bundle as _, decode_tile as _,
    encode_tile as _, push_entry as _, tile_files as _,
};
use blockdb::proof::witness::{
    ADD_CHECKPOINT as _, AddCheckpoint as _, REQUEST_BYTES_MAX as _, Refusal as _,
    SIZE_MEDIA_TYPE as _, Submission as _, cosignature_in as _, size_in as _,
};
use blockdb::proof::{
    Acceptance as _, AddCheckpoint as _, Assessment as _, BlockHeader as _, BlockProof as _,
    COMMITMENT_SHA256 as _, CheckOptions as _, Checkpoint as _, ConsistencyProof as _,
    CoseClaims as _, CoseHeaders as _, CoseProof as _, CoseReceipt as _, CoseStanding as _,
    Cosigner as _, Erasure as _, ErasureLeaf as _, Erasures as _, Frontier as _, Hash as _,
    HashSource as _, KeptCheckpoint as _, KeyKind as _, Leaf as _, LeafKind as _, LeafRef as _,
    LogName as _, Note as _, NoteSignature as _, Opening as _, Positions as _, Progress as _,
    RECEIPT_MEDIA_TYPE as _, RangeProof as _, Reader as _, Receipt as _, Refusal as _,
    Removal as _, RemovalKind as _, Removals as _, Replacement as _, Requirement as _, Run as _,
    Signer as _, SigningKey as _, Standing as _, Submission as _, TlogProof as _, Verdict as _,
    VerifiedCheckpoint as _, VerifierKey as _, VerifierKeys as _, WitnessKey as _, answer as _,
    assessment as _, batch as _, check as _, check_receipt as _, checkpoint as _, commitment as _,
    compare as _, consistency_path as _, cose as _, decode_leaf as _, empty_root as _,
    encode_leaf as _, erasure as _, frontier as _, hash_leaf as _, hash_node as _, header as _,
    history as _, inclusion_path as _, inclusion_root as _, keyed_commitment as _, keyed_head as _,
    keys as _, leaf as _, merkle as _, multi as _, note as _, period as _, positions as _,
    range as _, range_proof as _, receipt as _, replacement as _, root_at as _, source as _,
    split_keyed as _, tile as _, timestamp as _, tlog_proof as _, tlog_tiles as _,
    verify_consistency as _, verify_inclusion as _, verify_range as _, witness as _,
};
use blockdb::{
    AgainstReport as _, Aggregate as _, Aggregation as _, AnswerOptions as _, AppliedErasures as _,
    ArchiveInfo as _, ArchiveOptions as _, ArchiveReport as _, ArchiveSettings as _, Auditor as _,
    BackupReport as _, BlockInfo as _, BulkCause as _, BulkError as _, BulkResult as _,
    BulkStop as _, Change as _, ChangeKind as _, Checked as _, CheckedAnswer as _, Code as _,
    Collection as _, CollectionInfo as _, CollectionOptions as _, CollectionStats as _,
    CommitInfo as _, ConnectOptions as _, Cosigned as _, DatabaseStats as _, Db as _, Diff as _,
    Document as _, DocumentRef as _, DueRecords as _, Durability as _, EncryptionStatus as _,
    EraseOptions as _, Erased as _, ErasedBy as _, ErasedFrom as _, ErasedRevision as _,
    ErasedRevisions as _, ErasureEntry as _, ErasureInfo as _, Error as _, Event as _, Events as _,
    ExpiryReport as _, Explain as _, Fault as _, FieldChange as _, Find as _, FindQuery as _,
    FindVerifiedOptions as _, GrowthStats as _, HoldInfo as _, IndexInfo as _, IndexOptions as _,
    IndexStats as _, InsertMany as _, Interrupted as _, IntoFilter as _, IntoItem as _, Keep as _,
    KeyBounds as _, KeyPair as _, KeyRange as _, KeySource as _, Keyed as _, LeftOut as _,
    LogBound as _, MapInfo as _, MasterKey as _, NotCompared as _, Object as _, Observed as _,
    OnError as _, OperationList as _, OperationResult as _, OperationResults as _, Options as _,
    Page as _, Period as _, Place as _, ProveFindOptions as _, ProveOptions as _, Reads as _,
    Reason as _, Record as _, RecordRef as _, Records as _, RecoveryReport as _, RepairReport as _,
    RequestId as _, RestoreReport as _, RestoredCollection as _, Result as _, Scan as _,
    ScheduledBackups as _, SchemaInfo as _, Stopper as _, SubjectExport as _, SubjectOptions as _,
    SubjectOutcome as _, SubjectRecord as _, SubjectReport as _, Tally as _, Timestamp as _,
    TlogExport as _, Tombstone as _, Transaction as _, TransactionCollection as _,
    TransactionFind as _, TransactionOptions as _, TransactionState as _, Trust as _, Tuning as _,
    UnusedObjects as _, Value as _, VerifiedCollection as _, VerifiedCount as _, VerifiedLeaf as _,
    VerifiedLeaves as _, VerifyOptions as _, VerifyReport as _, Violation as _, Watch as _,
    Witness as _, WitnessReply as _, WrittenInfo as _, aio as _, api as _, check as _,
    check_answer as _, check_answer_of as _, check_with as _, doc as _, document as _, error as _,
    proof as _, restore as _, restore_at as _, unpack as _,
};
