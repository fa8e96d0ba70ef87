//go:build linux

package cluster

import (
	"net"

	"github.com/onced/onced/lab/chaos/internal/billing"
	"github.com/onced/onced/lab/chaos/shop"
)

// Service is an application that uses the cluster. All services have the same routes and the same gateway secret, so equal
// requests have equal fingerprints.
type Service struct {
	Name    string           // onced.DefaultService or access.PrivateService
	Shop    *shop.Shop       // nil if the nodes are containers
	Billing *billing.Service // likewise

	token    string
	inNodes  []string   // base URLs of its gateways in the nodes
	gateways []*gateway // without a node
}

// addService starts the backend of a service, which has no gateways yet.
func (c *Cluster) addService(name, token, host string) (*Service, error) {
	backend, err := shop.New(net.JoinHostPort(host, "0"), c.provider)
	if err != nil {
		return nil, err
	}
	s := &Service{Name: name, Shop: backend, Billing: billing.New(name, c.options.Seed), token: token}
	s.Shop.Handle("/bills/", s.Billing)
	c.services = append(c.services, s)
	return s, nil
}

// Services returns the default service, followed by the private one if there is one.
func (c *Cluster) Services() []*Service { return c.services }

// Gateways returns the base URLs of all gateways of the service.
func (s *Service) Gateways() (urls []string) {
	urls = append(urls, s.inNodes...)
	for _, g := range s.gateways {
		urls = append(urls, "http://"+g.addr)
	}
	return urls
}

// standaloneGateways returns the gateways without a node, of all services.
func (c *Cluster) standaloneGateways() (all []*gateway) {
	for _, s := range c.services {
		all = append(all, s.gateways...)
	}
	return all
}
