# A BlockDB server with TLS and tokens. docs/operate/containers.md shows how to create ./certs, ./keys and ./backups first.
name: blockdb

services:
  blockdb:
    image: blockdb:latest
    # No registry has this image.
    pull_policy: never
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        # Or blockdb-server, the small program without add-ons and administrative commands.
        PROGRAM: blockdb
    ports:
      - "7420:7420"
    volumes:
      - data:/data
      # `verify` builds the maps of large collections here. A tmpfs would count as memory.
      - tmp:/tmp
      - ./certs:/certs:ro
      # Name a folder on another disk.
      - ./backups:/backups
    secrets: [master.key, log.key, cose.key]
    environment:
      BLOCKDB_SERVER_MEMORY_MB: "256"
      BLOCKDB_MASTER_KEY: /run/secrets/master.key
      BLOCKDB_SIGNING_KEY: /run/secrets/log.key
      BLOCKDB_COSE_KEY: /run/secrets/cose.key
      BLOCKDB_BACKUP_PLACE: /backups/first
      BLOCKDB_BACKUP_SCHEDULE: 6h
    restart: unless-stopped
    # Otherwise the signal to stop has no effect while the database is opened.
    init: true
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # See "Memory and disk" in docs/operate/deployment.md. Raise this together with the settings that it names.
    mem_limit: 1g

volumes:
  data:
  tmp:

secrets:
  master.key:
    file: ./keys/master.key
  log.key:
    file: ./keys/log.key
  cose.key:
    file: ./keys/cose.key
