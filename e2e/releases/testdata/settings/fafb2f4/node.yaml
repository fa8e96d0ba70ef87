redis_addr: $REDIS
redis_in_flight: {value: running, lease: 1s}
