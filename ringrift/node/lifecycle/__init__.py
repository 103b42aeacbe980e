"""Create, start, restart and recover a node.

`options` parses the command line, and `create` creates or joins a cluster. On each boot,
`bootstrap` opens the node's resources and `member` registers it with the cluster. `role_change`
restarts the node when its role changes. `sentinel` is the parent process, which applies the policy
in `restarts`. `recovery`, `restore` and `backup` handle disaster recovery (recovery.md).
"""
