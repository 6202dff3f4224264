//! The gRPC service. It determines the caller of each request and passes the request to the module for its topic.

use std::sync::Arc;

use blockdb::api::remote::inside::INSIDE;
use blockdb::api::remote::lanes::{self, GIVEN_UP, WRITE};
use blockdb::api::remote::reads::{LOCAL, READS};
use blockdb::api::remote::status::status_of;
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_server::BlockDb;
use tonic::{Request, Status, Streaming};

use crate::app::App;
use crate::config::proxies::FORWARDED_FOR;
use crate::grpc::answers::{Answer, Answers, Form, Received};
use crate::grpc::collection_of::collection_of;
use crate::grpc::{
    collections, database, each, feed, import, inputs, operations, proofs, records, transactions,
};
use crate::requests::forwarded::Forwarded;

/// The gRPC service for clients.
#[derive(Clone, Debug)]
pub struct Service {
    app: App,
}

impl Service {
    /// The service over the database of `app`.
    pub fn new(app: App) -> Self {
        Service { app }
    }

    /// Checks a request for `method`. Returns its message, and the state for its caller.
    fn received<T: 'static>(
        &self,
        method: &str,
        request: Request<T>,
    ) -> Result<Received<T>, Status> {
        let mut app = self.app.of(request.extensions()).map_err(|error| status_of(&error))?;
        inputs::check_metadata(method, request.metadata().as_ref())
            .and_then(|()| inputs::check_fields(method, request.get_ref()))
            .map_err(|error| status_of(&error))?;
        let inside = request.metadata().get(INSIDE).and_then(|ids| ids.to_str().ok());
        app.inside = inside.map(Arc::from);
        let header = |name: &str| lanes::read(request.metadata().get(name)?.to_str().ok()?);
        if let Some((client, bounds)) = header(GIVEN_UP) {
            app.note_given_up(client, bounds);
        }
        if let Some((client, numbers)) = header(WRITE) {
            app.begin_write(client, numbers[0]).map_err(|error| status_of(&error))?;
        }
        if let Some(collection) = collection_of(request.get_ref()) {
            app.count_for(collection);
        }
        let form = Form::of(&request);
        Ok(Received { app, form, request: request.into_inner() })
    }
}

/// Implements the service. Each call is handled by the function of the same name in its module.
macro_rules! service {
    (
        streams { $($stream:ident: $piece:ident,)* }
        $($module:ident {
            $($name:ident: $request:ident => $owner:ident::$answer:ident,)*
        })*
    ) => {
        #[tonic::async_trait]
        impl BlockDb for Service {
            $(type $stream = Answers<v1::$piece>;)*

            $($(
                async fn $name(
                    &self,
                    request: Request<v1::$request>,
                ) -> Answer<$owner::$answer> {
                    $module::$name(self.received(stringify!($name), request)?).await
                }
            )*)*

            async fn insert_many(
                &self,
                request: Request<Streaming<v1::InsertManyRequest>>,
            ) -> Answer<Self::InsertManyStream> {
                let is_forwarded = request.metadata().as_ref().contains_key(FORWARDED_FOR)
                    || request.extensions().get::<Forwarded>().is_some();
                let Received { app, request, .. } = self.received("insert_many", request)?;
                import::insert_many(&app, is_forwarded, request).await
            }

            async fn feed(&self, request: Request<v1::FeedRequest>) -> Answer<Self::FeedStream> {
                let reads = request.metadata().get(READS);
                let accepts_old = reads.is_some_and(|reads| reads == LOCAL);
                let Received { app, form, request } = self.received("feed", request)?;
                feed::feed(&app, form, accepts_old, request).await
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
    each {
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
