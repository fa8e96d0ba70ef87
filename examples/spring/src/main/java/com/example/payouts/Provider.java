package com.example.payouts;

import java.util.List;
import java.util.Optional;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import org.springframework.web.client.RestClient;

/** Calls a payment provider that does not detect duplicates. A call that fails always throws. */
@Component
class Provider {
    private final RestClient http;

    Provider(RestClient.Builder builder, @Value("${provider.url}") String url) {
        http = builder.baseUrl(url).build();
    }

    Transfer send(Payout payout) {
        return http.post().body(payout).retrieve().requiredBody(Transfer.class);
    }

    Optional<Transfer> find(String key) {
        return search("?key={key}", key).stream().findFirst();
    }

    boolean isPaid(String order) {
        return search("?order={order}", order).stream().anyMatch(Transfer::paid);
    }

    private List<Transfer> search(String query, String value) {
        return List.of(http.get().uri(query, value).retrieve().requiredBody(Transfer[].class));
    }
}
