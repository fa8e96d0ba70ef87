package history

// Bill identifies a payment on a route of package billing.
type Bill struct {
	Key     string
	Account string
	Route   string
}

// BillResponse is the response to one request for a bill.
type BillResponse struct {
	Bill
	Status  int    // 0 if the connection broke
	Code    string // problem code, or ""
	Retry   string
	Body    string // of a success
	Charges int    // of the bill, when the response arrived
	Last    bool   // it is the final response, after the faults and the operator's work
	At      int64
}
