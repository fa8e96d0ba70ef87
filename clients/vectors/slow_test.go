//go:build slow

package vectors_test

import (
	"testing"
)

func TestGuardsOnNode(t *testing.T) { runOnNode(t, "guards.json") }

func TestOperationsOnNode(t *testing.T) { runOnNode(t, "operations.json") }

func TestOrdersOnNode(t *testing.T) { runOnNode(t, "orders.json") }

func TestRequestsOnNode(t *testing.T) { runOnNode(t, "requests.json") }
