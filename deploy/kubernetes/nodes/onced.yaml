# Settings of all nodes. See docs/settings.md.

# Set this after the first start to the ID that `onced status` shows. Without it, nodes that find
# their volumes empty create a new cluster, and retries of completed requests run again.
cluster_id: ""

data_dir: /var/lib/onced/data
http_addr: :8480
cluster_addr: :8481
peers: onced-0=onced-0.onced:8481,onced-1=onced-1.onced:8481,onced-2=onced-2.onced:8481
cluster_secret_file: /etc/onced-secrets/cluster-secret
tokens_file: /etc/onced-secrets/tokens
log_format: json
