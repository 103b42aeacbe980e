"""Local storage outside the Raft log: content-addressed blobs, backups and event history.

A job's output is verified and added to `blobs` before it is registered in the Raft log. `fetch` and
`transfer` download blobs from peers, `push` uploads them, and `server` handles both kinds of
request. `replication` maintains the replicas that `placement` chooses. `history` records events in
SQLite and publishes them to subscribers.
"""
