package server

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// clusterTokens returns the tokens that the API manages.
func (s *nodeServer) clusterTokens() admin.APITokens {
	if s.credentials == nil {
		return unprotectedTokens{s.node}
	}
	return s.node
}

// unprotectedTokens are the cluster's tokens on a node that requires none. It grants nothing: otherwise, anyone could leave a
// token that works once the node is secured.
type unprotectedTokens struct{ admin.APITokens }

// ChangeAPITokens implements admin.APITokens.
func (u unprotectedTokens) ChangeAPITokens(ctx context.Context, change admin.APITokenChange) (admin.APITokenList, error) {
	if change.Create != nil || len(change.Confirm) > 0 {
		return admin.APITokenList{}, onced.Problemf(onced.CodeInvalidRequest, "this node requires no tokens, so a token would protect nothing: "+
			"set tokens_file on every node, with a first token from onced token new --tenant default --role operator,admin,backup")
	}
	return u.APITokens.ChangeAPITokens(ctx, change)
}
