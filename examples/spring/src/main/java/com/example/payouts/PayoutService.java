package com.example.payouts;

import io.github.onced.Onced;
import io.github.onced.OncedException;
import io.github.onced.Order;
import io.github.onced.OrderStatus;
import io.github.onced.Retry;
import java.time.Duration;
import java.time.Instant;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Service;
import org.springframework.web.client.RestClientException;

/** Makes each payout once, however many workers try it. */
@Service
class PayoutService {
    private static final Duration RETRY_PERIOD = Duration.ofMinutes(5);
    private static final Duration PAUSE = Duration.ofSeconds(1);
    private static final Logger LOG = LoggerFactory.getLogger(PayoutService.class);

    private final Onced onced;
    private final Provider provider;
    private final Duration timeout;

    PayoutService(Onced onced, Provider provider, @Value("${provider.timeout}") Duration timeout) {
        this.onced = onced;
        this.provider = provider;
        this.timeout = timeout;
    }

    /** Returns the payout's transfer, which an earlier call may have made. */
    Transfer pay(Payout payout) throws InterruptedException {
        Instant deadline = Instant.now().plus(RETRY_PERIOD);
        while (true) {
            try {
                return tryToPay(payout);
            } catch (OncedException e) {
                if (e.retry() != Retry.SAME_KEY || Instant.now().isAfter(deadline)) {
                    throw e;
                }
                LOG.debug("Retrying {} after {}", payout.key(), e.code());
                Thread.sleep(e.retryAfter().toMillis());
            } catch (RestClientException e) {
                if (Instant.now().isAfter(deadline)) {
                    throw e;
                }
                // The provider may have paid. A retry is safe, because it starts with the lookup.
                LOG.warn("Retrying {} after a failure of the provider: {}", payout.key(), e.getMessage());
                Thread.sleep(PAUSE.toMillis());
            }
        }
    }

    private Transfer tryToPay(Payout payout) {
        return onced
                .once(payout.key(), Transfer.class)
                .scope("payouts")
                .request(payout)
                .timeout(timeout)
                .lease(Duration.ofSeconds(10)) // Other workers notice a crash after this time.
                // After a crash or a restore, the provider says whether this key has made a transfer.
                .lookup(question -> provider.find(question.key()))
                // No other key can pay the same order, whichever service or language it comes from.
                .pays(
                        Order.of(payout.order()).withProof(),
                        question -> provider.isPaid(payout.order()) ? OrderStatus.PAID : OrderStatus.UNPAID)
                .declined(transfer -> !transfer.paid())
                .run(attempt -> provider.send(payout));
    }
}
