# An invented inventory in the format of the previous system.
auto_sync:
  enabled: true
p2p_voters:
- head
- trainer
- spare
- forgotten
hosts:
  head:
    ssh_host: head.invalid
    ssh_user: ops
    ssh_key: ~/.ssh/fleet
    role: coordinator
    status: ready
    venv_activate: source venv/bin/activate
  trainer:
    tailscale_ip: trainer.invalid
    role: gpu_training_primary
    selfplay_enabled: false
    gpu: H100
  spot:
    ssh_host: spot.invalid
    ssh_port: 40022
    role: gpu_selfplay
    nat_blocked: true
    is_ephemeral: true
    vast_instance_id: '42'
  spare:
    ssh_host: spare.invalid
    status: retired
  gateway:
    ssh_host: gateway.invalid
    p2p_enabled: false
