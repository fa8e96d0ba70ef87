package main

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// leases lets all keys that expire in the same second share an etcd lease. A lease for each key would cost a third
// write.
type leases struct {
	client   clientv3.Lease
	bySecond sync.Map // from Unix time to func() (clientv3.LeaseID, error)
}

// lasting returns a lease that ends after the retention, or up to two seconds later.
func (l *leases) lasting(retention time.Duration) (clientv3.LeaseID, error) {
	now := time.Now()
	second := now.Add(retention).Unix() + 1
	grant, ok := l.bySecond.Load(second)
	if !ok {
		grant, _ = l.bySecond.LoadOrStore(second, sync.OnceValues(func() (clientv3.LeaseID, error) {
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			defer cancel()
			lease, err := l.client.Grant(ctx, second-now.Unix())
			if err != nil {
				l.bySecond.Delete(second)
				return 0, err
			}
			return lease.ID, nil
		}))
	}
	return grant.(func() (clientv3.LeaseID, error))()
}
