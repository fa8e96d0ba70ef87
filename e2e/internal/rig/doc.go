// Package rig is the harness of the suites in e2e. It builds onced, and starts its commands, nodes, and gateways as
// processes on loopback, with the help of internal/harness. Its files have the build tag e2e.
//
// A suite's TestMain calls Main. A test then uses:
//
//   - StartNode for a single node with its own flags, or StartCluster for nodes that it wants to kill and restart
//   - NewUpstream for a service that counts its charges, Cluster.StartGateway for a gateway, and Charge for a payment
//   - Run for a command, or Invoke if its environment or its standard error matters
//   - Eventually instead of a sleep
//
// A failed test keeps the directories of its cluster.
package rig
