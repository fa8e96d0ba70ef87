# The settings of a gateway. See docs/settings.md and docs/routes.md.
# onced connect replaces the gateway block. onced reconnect and onced install replace the next two lines.
cluster_id:
nodes:
ca: {{.Layout.SettingsDir}}/ca.crt
token_file: {{.Layout.SettingsDir}}/gateway-token
gateway_secret_file: {{.Layout.SettingsDir}}/gateway-secret
gateway_addr: 0.0.0.0:{{.Layout.Port 8080}}
http_addr: 0.0.0.0:{{.Layout.Port 8482}}
