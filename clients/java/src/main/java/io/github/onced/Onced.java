package io.github.onced;

import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.time.Duration;
import java.util.*;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** A client that runs work once for each key. It is thread-safe, so share one in the whole application. */
public final class Onced implements AutoCloseable {
    static final System.Logger LOG = System.getLogger("io.github.onced");

    private final Cluster cluster;
    private final ObjectMapper mapper;

    private Onced(Cluster cluster, ObjectMapper mapper) {
        this.cluster = cluster;
        this.mapper = mapper;
    }

    /** Returns a builder whose defaults come from the environment. */
    public static Builder builder() {
        return new Builder(System.getenv(), Duration.ofSeconds(15));
    }

    /**
     * Prepares a call. Nothing happens until {@link Call#run}.
     *
     * @param key 1 to 255 printable ASCII characters that are the same in every retry of the operation
     * @param type the type of the result, which is stored as JSON, or {@code Void.class}
     */
    public <T> Call<T> once(String key, Class<T> type) {
        return new Call<>(cluster, key, new Results<>(mapper, mapper.constructType(type)));
    }

    /** Prepares a call whose result has a generic type, such as a list. */
    public <T> Call<T> once(String key, TypeReference<T> type) {
        return new Call<>(cluster, key, new Results<>(mapper, mapper.constructType(type)));
    }

    /** Refuses new calls, and waits up to 15 seconds for the running ones. Those that take longer continue. */
    @Override
    public void close() {
        cluster.tasks.close(cluster.timeout);
    }

    /** Configures a client. */
    public static final class Builder {
        private final Duration callTimeout;
        private final String authorities;
        private String nodes;
        private String token;
        private String clusterId;
        private SSLContext sslContext;
        private ObjectMapper mapper = Json.MAPPER;

        Builder(Map<String, String> environment, Duration callTimeout) {
            this.callTimeout = callTimeout;
            String list = environment.getOrDefault("ONCED_NODES", "");
            nodes = list.isEmpty() ? "http://127.0.0.1:8480" : list;
            token = environment.getOrDefault("ONCED_TOKEN", "");
            clusterId = environment.getOrDefault("ONCED_CLUSTER_ID", "");
            authorities = environment.getOrDefault("ONCED_CA", "");
        }

        /** Sets the URLs of the nodes. The default is {@code ONCED_NODES}, or {@code http://127.0.0.1:8480}. */
        public Builder nodes(String... urls) {
            nodes = String.join(",", urls);
            return this;
        }

        /** Sets the API token. The default is {@code ONCED_TOKEN}. */
        public Builder token(String token) {
            this.token = Objects.requireNonNull(token, "token");
            return this;
        }

        /** Allows only this cluster. The default is {@code ONCED_CLUSTER_ID}, or the cluster of most of the nodes. */
        public Builder clusterId(String id) {
            clusterId = id.isBlank() ? clusterId : id;
            return this;
        }

        /** Configures TLS. The default trusts the authorities in the file {@code ONCED_CA}, or those of the JVM. */
        public Builder sslContext(SSLContext sslContext) {
            this.sslContext = Objects.requireNonNull(sslContext, "sslContext");
            return this;
        }

        /** Sets the mapper for results. It does not apply to requests, whose fingerprints must never change. */
        public Builder objectMapper(ObjectMapper mapper) {
            Checks.require("JSON".equals(mapper.getFactory().getFormatName()), "the mapper must write JSON");
            this.mapper = mapper;
            return this;
        }

        /** Returns the client without calling a node. An invalid setting is an {@link IllegalArgumentException}. */
        public Onced build() {
            List<URI> urls = Stream.of(nodes.split(",", -1)).map(Checks::node).toList();
            boolean readsFile = sslContext == null && !authorities.isEmpty() && nodes.contains("https:");
            var transport = new Transport(token.strip(), readsFile ? Transport.trust(authorities) : sslContext);
            return new Onced(new Cluster(urls, new Binding(urls, clusterId.strip(), transport), callTimeout), mapper);
        }
    }
}
