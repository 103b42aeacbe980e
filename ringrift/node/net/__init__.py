"""Peer networking: transport, TLS, joining and access control.

`certificates` issues certificates, `credentials` stores and renews this node's, and `joining`
admits new members. `tls` opens and accepts connections, `link` frames messages on a connection, and
`mesh` maintains one link per peer. `peers` tracks peer identities and addresses, and routes their
messages to the Raft voter, `leader_api` or `log_stream`.

`server` binds ports and serves the HTTP routes in `node.api`. `access` authorizes HTTP requests and
Raft proposals.
"""
