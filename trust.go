package onced

// Trust describes the secrets or the certificate authorities with which a member connects to the others. It identifies each
// with 8 hexadecimal digits. Those of an authority begin its SHA-256 fingerprint.
type Trust struct {
	Setting string   `json:"setting"` // TrustSecret or TrustAuthority
	Accepts []string `json:"accepts"`
	Uses    string   `json:"uses"` // the newest secret, or the authority of the member's certificate
}

// NotTrusted is the NotReady of a member that is running, but whose TLS handshake with the reporting node fails.
const NotTrusted = "it has another cluster secret or authority, or an invalid certificate"

// The values of Trust.Setting.
const (
	TrustSecret    = "cluster_secret_file"
	TrustAuthority = "cluster_tls_ca"
)
