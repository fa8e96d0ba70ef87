// Package clock keeps the cluster's time. The leader stamps it on every log entry, in milliseconds
// since the Unix epoch, and only these stamps decide when a lease or a retention period ends.
//
// While a node leads, it measures time with its monotonic clock. It compares the result with the
// wall clocks of the voters when its term begins and regularly after that, and corrects a
// difference by running up to 1 % faster or slower. Setting a wall clock therefore never makes the
// cluster's time jump.
//
// # Comparing clocks
//
// The clocks of fewer than half of the voters may be wrong. From the answers of a majority, the
// leader calculates a range that contains the right time. If all three voters of a cluster answer,
// the range is the median of their clocks. If one does not answer, the range extends from one clock
// to the other, because either may be wrong. The time that a request took widens the range. A time
// within the range is not corrected.
//
// The lag is the distance from the cluster's time to the end of the range: the most by which the
// cluster's time can be behind. It is negative if the cluster's time is ahead. Every log entry
// carries the lag, and the table stores it with its own clock.
//
// # The start of a term
//
// Every node remembers the latest leader's time and adds 99 % of what has passed on its own
// monotonic clock since. The result, its floor, is never ahead of that leader's clock. An idle
// leader writes the time every second to keep the floors accurate. A new leader continues from the
// largest floor of the latest term. It ignores floors from before the term of the table's last
// entry.
//
// If no node has such a floor, all nodes that know the time have restarted. The term then begins at
// the start of the range minus the stored lag, so that the cluster's time advances by the time that
// the nodes were down. In both cases, it does not begin before the table's clock.
//
// # How long leases last
//
// While the clocks of a majority of the voters are right, a lease ends at most 1 % plus 100 ms
// early, regardless of elections and restarts. This holds because no step gains more than 1 % of
// the time that it takes:
//
//   - Within a term, time runs at 101 % at most.
//   - A term that continues from a floor begins no later than the previous leader's clock would
//     have been.
//   - Any other term begins no later than the last stamp plus the time that has passed since: the
//     start of the range is not after the right time, and the stored lag is not smaller than the
//     real one was at the last stamp.
//
// The 100 ms allow for right clocks that differ by some milliseconds. A lease can end later:
// nothing expires while there is no leader, and a monotonic clock stops while its machine is
// suspended.
package clock
