// Package routelist describes the routes that gateways announce to their cluster, and the gaps in their keys. It decides
// whether a change of a route hides live keys, and explains that to an operator.
//
// Package fsm stores the list. A route's options in the settings file belong to package gateway/routes.
package routelist
