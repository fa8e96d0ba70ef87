package wire

import "github.com/onced/onced/internal/admin"

// searchBody is the response to a search (spec §5.8).
type searchBody struct {
	List        listBody `json:",embed"`
	HashedScope string   `json:"hashed_scope,omitempty"`
}

// EncodeSearch encodes the response to a search. As in a list, the records have no responses.
func EncodeSearch(page admin.SearchResult) []byte {
	return encode(searchBody{newList(page.ListResult), page.HashedScope})
}

// DecodeSearch decodes the response to a search.
func DecodeSearch(data []byte) (admin.SearchResult, error) {
	var b searchBody
	if err := decodeResponse(data, &b); err != nil {
		return admin.SearchResult{}, err
	}
	page, err := b.List.page()
	return admin.SearchResult{ListResult: page, HashedScope: b.HashedScope}, err
}
