# The onced image: a static binary and nothing else, not even a shell.
#
#   docker build -f deploy/Dockerfile -t onced .    builds onced from source
#
# scripts/compose-up builds the binary with the local Go toolchain and then uses the target "prebuilt", which does not
# need any other image. That target comes first because Docker's classic builder runs every stage before the target.

FROM scratch AS base
# A new volume takes its owner from the directory that it is mounted on.
COPY --chown=65532:65532 deploy/data /var/lib/onced
# Large responses pass through /tmp on their way to a bucket.
COPY --chown=65532:65532 deploy/data /tmp
WORKDIR /var/lib/onced
# A numeric user lets Kubernetes verify that the container does not run as root.
USER 65532:65532
# API, cluster port, gateway
EXPOSE 8480 8481 8080
# An unhealthy node may be waiting for the others. Do not restart it for that reason.
HEALTHCHECK --interval=5s --timeout=5s --start-period=15s --retries=3 \
	CMD ["/onced", "status", "--ready", "--nodes", "http://127.0.0.1:8480"]
ENTRYPOINT ["/onced"]
CMD ["serve"]

FROM base AS prebuilt
COPY --chown=0:0 dist/onced /onced

FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=
ARG COMMIT=
RUN CGO_ENABLED=0 go build -trimpath -buildvcs=false \
	-ldflags "-X main.version=${VERSION} -X main.commit=${COMMIT}" -o /onced ./cmd/onced

FROM base AS source
COPY --from=build /onced /onced
