package onced

import "strings"

// checkNotifiers finds the members that would send no notifications as the leader, although others would.
func (s *ClusterStatus) checkNotifiers() {
	var with, without []string
	for _, m := range s.Members {
		switch {
		case m.Down():
		case m.Notifies:
			with = append(with, m.ID)
		default:
			without = append(without, m.ID)
		}
	}
	if len(with) > 0 && len(without) > 0 {
		s.addProblem("notify_url is set on %s, but not on %s: set it on all nodes, because only the leader sends notifications",
			strings.Join(with, " and "), strings.Join(without, " and "))
	}
}
