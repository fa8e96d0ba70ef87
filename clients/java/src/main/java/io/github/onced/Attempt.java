package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** One run of the work, whose lease the client renews. It is thread-safe. */
public final class Attempt {
    private final Cluster cluster;
    private final Call.Options<?> options;
    private final JsonNode grant;
    private final CountDownLatch ended = new CountDownLatch(1);
    private volatile Deadline deadline; // null without a timeout
    private volatile boolean lost;

    Attempt(Cluster cluster, Call.Options<?> options, JsonNode grant) {
        this.cluster = cluster;
        this.options = options;
        this.grant = grant;
    }

    /** Returns the key. Send it to the provider, so that a lookup can find the operation. */
    public String key() {
        return options.key().name();
    }

    /** Reports whether the timeout has passed or the reservation is lost. The work must then start nothing more. */
    public boolean isExpired() {
        return lost || deadline != null && deadline.hasPassed();
    }

    /** Returns the rest of the timeout, or a day without one. It is at least 1 ms, because 0 often means no limit. */
    public Duration remaining() {
        long millis = deadline == null ? Duration.ofDays(1).toMillis() : deadline.millis();
        return Duration.ofMillis(lost ? 1 : Math.max(millis, 1));
    }

    /** Starts the clock and the renewals. It throws unless the lease is recent and has never expired (spec 3.3). */
    void start(long reservedAt) {
        long maxAge = Math.min(options.lease().toNanos(), Duration.ofSeconds(1).toNanos());
        long sent = reservedAt;
        Instant end = Instant.parse(grant.path("lease_expires_at").asText());
        for (int renewals = 0; System.nanoTime() - sent >= maxAge; renewals++) {
            Instant previousEnd = end;
            sent = System.nanoTime();
            end = renew(cluster.timeout);
            if (renewals == 5 || !end.minus(options.lease()).isBefore(previousEnd)) {
                throw OncedException.unavailable("the lease may have ended before the work could start", null);
            }
        }
        deadline = options.timeout() == null ? null : Deadline.after(options.timeout());
        Deadline first = new Deadline(sent + options.lease().toNanos() / 3);
        Tasks.POOL.submit(() -> keepAlive(first));
    }

    void end() {
        ended.countDown();
    }

    private Void keepAlive(Deadline first) throws InterruptedException {
        long pause = first.millis();
        while (!lost && !ended.await(pause, TimeUnit.MILLISECONDS)) {
            try {
                renew(options.lease().dividedBy(3));
                pause = options.lease().toMillis() / 3;
            } catch (OncedException e) {
                Onced.LOG.log(ended.getCount() > 0 ? Level.WARNING : Level.DEBUG, "renewing a lease failed: " + e);
                lost = e.isLostReservation();
                pause = options.lease().toMillis() / 12;
            }
        }
        return null;
    }

    private Instant renew(Duration limit) {
        JsonNode lease = cluster.call(options.key(), "renew", Json.object().set("token", grant.get("token")), limit);
        return Instant.parse(lease.path("lease_expires_at").asText());
    }
}
