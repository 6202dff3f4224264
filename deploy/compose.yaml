# A BlockDB server with TLS and tokens. docs/operate/deployment.md shows how to create the certificates in ./certs first.
name: blockdb

services:
  blockdb:
    image: blockdb:latest
    # No registry has this image.
    pull_policy: never
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    ports:
      - "7420:7420"
    volumes:
      - data:/data
      - ./certs:/certs:ro
    environment:
      BLOCKDB_SERVER_MEMORY_MB: "256"
    restart: unless-stopped
    # Otherwise the signal to stop has no effect while the database is opened.
    init: true
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The caches of the database, 100 MiB, and the bodies of current requests.
    mem_limit: 1g

volumes:
  data:
