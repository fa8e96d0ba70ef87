package clients

// result contains the fields of a response that a caller needs.
type result struct{ status, token int64 }

// scanResults appends a result for each object of a JSON document that is nested at the given depth, counted from 1.
// The document must be compact. It replaces encoding/json, which would need about as much CPU time as the server.
func scanResults(results []result, raw []byte, depth int) []result {
	for i, level := 0, 0; i < len(raw); i++ {
		switch raw[i] {
		case '{':
			if level++; level == depth {
				results = append(results, result{})
			}
		case '}':
			level--
		case '"':
			start := i + 1
			for i = start; i < len(raw) && raw[i] != '"'; i++ {
				if raw[i] == '\\' {
					i++
				}
			}
			if level != depth || i+2 > len(raw) || raw[i+1] != ':' {
				continue
			}
			switch last := &results[len(results)-1]; string(raw[start:i]) {
			case "status":
				last.status = leadingNumber(raw[i+2:])
			case "token":
				last.token = leadingNumber(raw[i+2:])
			}
		}
	}
	return results
}

func leadingNumber(b []byte) (n int64) {
	for i := 0; i < len(b) && '0' <= b[i] && b[i] <= '9'; i++ {
		n = 10*n + int64(b[i]-'0')
	}
	return n
}
