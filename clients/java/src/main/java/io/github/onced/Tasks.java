package io.github.onced;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** Owns the threads, and counts what close waits for. Idle threads end by themselves, so nothing is shut down. */
final class Tasks {
    /** The pool is unbounded, so that a call to a node that hangs never delays another call. */
    final ExecutorService pool = Executors.newCachedThreadPool(Tasks::daemon);
    private final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, Tasks::daemon);
    private final CompletableFuture<Void> drained = new CompletableFuture<>();
    private int running;
    private boolean closed;

    Tasks() {
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(1, TimeUnit.MINUTES);
        timer.allowCoreThreadTimeOut(true);
    }

    synchronized void begin() {
        if (closed) {
            throw OncedException.unavailable("the client is closed; nothing was started", null);
        }
        running++;
    }

    synchronized void end() {
        if (--running == 0 && closed) {
            drained.complete(null);
        }
    }

    /** Continues a running call in the background, where the interrupts of its thread cannot stop it. */
    synchronized <V> CompletableFuture<V> start(Supplier<V> task) {
        running++;
        CompletableFuture<V> result = CompletableFuture.supplyAsync(task, pool);
        result.whenComplete((value, error) -> end());
        return result.copy();
    }

    Future<?> schedule(Runnable task, long millis) {
        return timer.schedule(() -> pool.execute(task), millis, TimeUnit.MILLISECONDS);
    }

    void close(Duration limit) {
        synchronized (this) {
            closed = true;
            if (running == 0) {
                return;
            }
        }
        drained.completeOnTimeout(null, limit.toMillis(), TimeUnit.MILLISECONDS).join();
    }

    private static Thread daemon(Runnable task) {
        Thread thread = new Thread(null, task, "onced", 0, false);
        thread.setDaemon(true);
        return thread;
    }
}
