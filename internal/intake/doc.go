// Package intake decides which work a process turns away or postpones: new keys while the cluster is in trouble, the
// reserves of a tenant above its limits, large requests and responses without memory, calls that have waited through a
// pause, and scans in the background.
package intake
