# The settings of a node. See docs/settings.md.
node_id:
data_dir: {{.Layout.DataDir}}
http_addr: 0.0.0.0:{{.Layout.Port 8480}}
cluster_addr: 0.0.0.0:{{.Layout.Port 8481}}
cluster_secret_file: {{.Layout.SettingsDir}}/secret
tokens_file: {{.Layout.SettingsDir}}/tokens
http_tls_cert: {{.Layout.SettingsDir}}/tls.crt
http_tls_key: {{.Layout.SettingsDir}}/tls.key
{{- if .Encrypt}}
encryption_key_file: {{.Layout.SettingsDir}}/encryption-keys
{{- end}}
{{- with .Bucket}}
backup_s3:
  endpoint: {{printf "%q" .Endpoint}}
  bucket: {{printf "%q" .Bucket}}
  prefix: {{printf "%q" .Prefix}}
  credentials_file: {{$.Layout.SettingsDir}}/s3-credentials
{{- else}}
backup_dir: {{.Backups}}
{{- end}}

# onced renew and onced install replace the following lines. With them, a node whose disk is empty copies the keys from
# the other nodes, and never creates a cluster.
cluster_id:
