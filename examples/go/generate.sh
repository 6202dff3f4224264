#!/bin/sh
# Generates both clients. Needs protoc, or another command for it in PROTOC. go.mod pins the other tools.
set -eu
cd "$(dirname "$0")"
sources=${BLOCKDB_SOURCES:-../..}
mkdir -p rest
go tool oapi-codegen -generate types,client -package rest -o rest/client.go "$sources/server/openapi.json"
${PROTOC:-protoc} -I "$sources/proto" --go_out=. --go-grpc_out=. \
    --plugin=protoc-gen-go="$(go tool -n protoc-gen-go)" \
    --plugin=protoc-gen-go-grpc="$(go tool -n protoc-gen-go-grpc)" \
    blockdb/v1/blockdb.proto
