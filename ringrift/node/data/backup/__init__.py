"""Back up cluster state and files to a directory or an S3 bucket (docs/guides/backup.md).

store, folder, s3   named objects in a directory or a bucket
location            parse a location and open its store
repository          backup layout; verifies the hash of every file that it transfers
snapshots           snapshot encoding, names and manifests
policy              pure decisions: retention, verification order
receipt             the node's durable record of its last backup; detects a lost destination
scrub               re-verify stored objects
writer              one backup run: verify, upload, write a snapshot, prune
service             the background loop and its HTTP routes
fallback            recover lost files from the backup while the cluster runs
catalog             list, select and verify snapshots without a node
"""
