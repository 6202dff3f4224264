//! The gRPC service. It determines the caller of each request and passes the request to the module for its topic.

use std::sync::Arc;

use blockdb::api::remote::enclosing_transactions::ENCLOSING_TRANSACTIONS_HEADER;
use blockdb::api::remote::reads::{LOCAL_READS_VALUE, READS_HEADER};
use blockdb::api::remote::request_slots::{self, CANCELLED_WRITES_HEADER, WRITE_ID_HEADER};
use blockdb::api::remote::status::status_from_error;
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_server::BlockDb;
use tonic::{Request, Status, Streaming};

use crate::app::App;
use crate::config::proxies::X_FORWARDED_FOR_HEADER;
use crate::grpc::collection_of_request::collection_of;
use crate::grpc::responses::{DocumentEncoding, GrpcRequest, GrpcResult, ResponseStream};
use crate::grpc::{
    batched_calls, collections, database, feed, import, operations, proofs, records, transactions,
    validation,
};
use crate::requests::forwarded::ForwardedFor;

/// The gRPC service for clients.
#[derive(Clone, Debug)]
pub struct ClientService {
    app: App,
}

impl ClientService {
    /// The service over the database of `app`.
    pub fn new(app: App) -> Self {
        ClientService { app }
    }

    /// Checks a request for `method`. Returns its message, and the state for its caller.
    fn accept_request<T: 'static>(
        &self,
        method: &str,
        request: Request<T>,
    ) -> Result<GrpcRequest<T>, Status> {
        let mut app = self
            .app
            .for_request(request.extensions())
            .map_err(|error| status_from_error(&error))?;
        validation::check_metadata(method, request.metadata().as_ref())
            .and_then(|()| validation::check_fields(method, request.get_ref()))
            .map_err(|error| status_from_error(&error))?;
        let transaction_ids =
            request.metadata().get(ENCLOSING_TRANSACTIONS_HEADER).and_then(|ids| ids.to_str().ok());
        app.enclosing_transactions = transaction_ids.map(Arc::from);
        app.transactions.connection =
            app.client.as_ref().and_then(|it| it.connection.get().cloned());
        let parse_slot_header =
            |name: &str| request_slots::read(request.metadata().get(name)?.to_str().ok()?);
        // The header lists the ranges of write numbers that the client has cancelled.
        if let Some((client, bounds)) = parse_slot_header(CANCELLED_WRITES_HEADER) {
            app.record_cancelled_writes(client, bounds);
        }
        if let Some((client, numbers)) = parse_slot_header(WRITE_ID_HEADER) {
            app.register_write(client, numbers[0]).map_err(|error| status_from_error(&error))?;
        }
        if let Some(collection) = collection_of(request.get_ref()) {
            app.attribute_request_to(collection);
        }
        let encoding = DocumentEncoding::from_request(&request);
        Ok(GrpcRequest { app, encoding, request: request.into_inner() })
    }
}

/// Implements the service. Each call is handled by the function of the same name in its module.
macro_rules! service {
    (
        streams { $($stream:ident: $message:ident,)* }
        $($module:ident {
            $($name:ident: $request:ident => $owner:ident::$response:ident,)*
        })*
    ) => {
        #[tonic::async_trait]
        impl BlockDb for ClientService {
            $(type $stream = ResponseStream<v1::$message>;)*

            $($(
                async fn $name(
                    &self,
                    request: Request<v1::$request>,
                ) -> GrpcResult<$owner::$response> {
                    $module::$name(self.accept_request(stringify!($name), request)?).await
                }
            )*)*

            async fn insert_many(
                &self,
                request: Request<Streaming<v1::InsertManyRequest>>,
            ) -> GrpcResult<Self::InsertManyStream> {
                let is_forwarded = request.metadata().as_ref().contains_key(X_FORWARDED_FOR_HEADER)
                    || request.extensions().get::<ForwardedFor>().is_some();
                let GrpcRequest { app, request, .. } = self.accept_request("insert_many", request)?;
                import::insert_many(&app, is_forwarded, request).await
            }

            async fn feed(&self, request: Request<v1::FeedRequest>) -> GrpcResult<Self::FeedStream> {
                let reads = request.metadata().get(READS_HEADER);
                let allows_stale_reads = reads.is_some_and(|reads| reads == LOCAL_READS_VALUE);
                let GrpcRequest { app, encoding, request } = self.accept_request("feed", request)?;
                feed::stream_feed(&app, encoding, allows_stale_reads, request).await
            }
        }
    };
}

service! {
    streams {
        InsertManyStream: InsertManyResponse,
        ScanStream: Records,
        FindStream: Records,
        ChangesStream: Records,
        FeedStream: Events,
        TransactInPartsStream: TransactResponse,
        CommitInPartsStream: CommitResponse,
        FindCommitStream: CommitResponse,
        ProveRangeStream: ProvenLeaves,
        VerifierKeyInPartsStream: VerifierKeyResponse,
        VerifyStream: VerifyResponse,
        PerformStream: PerformResponse,
        PerformOnNodeStream: PerformResponse,
    }
    collections {
        create_collection: CreateCollectionRequest => v1::Description,
        list_collections: ListCollectionsRequest => v1::Descriptions,
        describe_collection: CollectionRequest => v1::Description,
        configure_collection: ConfigureCollectionRequest => v1::Description,
        drop_collection: DropCollectionRequest => v1::Tombstone,
        set_schema: SetSchemaRequest => v1::SetSchemaResponse,
        create_index: CreateIndexRequest => v1::Description,
        drop_index: DropIndexRequest => v1::Empty,
        list_indexes: CollectionRequest => v1::Descriptions,
        collection_stats: CollectionRequest => v1::Description,
    }
    records {
        insert: InsertRequest => v1::Record,
        put: PutRequest => v1::Record,
        get: GetRequest => v1::GetResponse,
        get_many: GetManyRequest => v1::GetManyResponse,
        history: HistoryRequest => v1::Records,
        scan: ScanRequest => Self::ScanStream,
        find: FindRequest => Self::FindStream,
        find_page: FindPageRequest => v1::Page,
        explain: FindRequest => v1::Description,
        count: CountRequest => v1::CountResponse,
        changes: ChangesRequest => Self::ChangesStream,
    }
    batched_calls {
        insert_each: InsertEachRequest => v1::InsertEachResponse,
        get_each: GetEachRequest => v1::GetEachResponse,
        prove_each: ProveEachRequest => v1::ProveEachResponse,
    }
    transactions {
        transact: TransactRequest => v1::TransactResponse,
        transact_in_parts: TransactRequest => Self::TransactInPartsStream,
        begin: BeginRequest => v1::BeginResponse,
        commit: CommitRequest => v1::CommitResponse,
        commit_in_parts: CommitRequest => Self::CommitInPartsStream,
        find_commit: FindCommitRequest => Self::FindCommitStream,
        rollback: TransactionRequest => v1::Empty,
        transaction_outcome: TransactionRequest => v1::Outcome,
    }
    proofs {
        seal: CollectionRequest => v1::SealResponse,
        block: BlockRequest => v1::BlockInfo,
        checkpoint: CheckpointRequest => v1::CheckpointResponse,
        origin: CollectionRequest => v1::OriginResponse,
        prove: ProveRequest => v1::Receipt,
        prove_range: ProveRangeRequest => Self::ProveRangeStream,
        consistency: ConsistencyRequest => v1::ConsistencyResponse,
        verifier_key: Empty => v1::VerifierKeyResponse,
        verifier_key_in_parts: Empty => Self::VerifierKeyInPartsStream,
    }
    database {
        verify: VerifyRequest => Self::VerifyStream,
        database_stats: Empty => v1::Description,
        backup: BackupRequest => v1::Description,
        manage_access: ManageAccessRequest => v1::Description,
    }
    operations {
        perform: PerformRequest => Self::PerformStream,
        perform_on_node: PerformRequest => Self::PerformOnNodeStream,
    }
}
