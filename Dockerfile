# syntax=docker/dockerfile:1
# A static binary in an image without a shell. Build: docker build --build-arg VERSION=1.2.3 --build-arg COMMIT=$(git rev-parse HEAD) -t outbox-relay .

FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=dev
ARG COMMIT=unknown
RUN CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=${VERSION} -X main.commit=${COMMIT}" -o /out/outbox-relay ./cmd/outbox-relay
# The licence notices. The date is for the SBOM, which the image does not hold.
RUN go -C tools build -o /out/release ./release && SOURCE_DATE=2000-01-01T00:00:00Z /out/release inventory /out
# Folders of the final image: the checkpoint's, and one for temporary files. COPY keeps only the modes of subfolders.
RUN mkdir -p /out/lib /out/root/tmp && chmod 1777 /out/root/tmp

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/outbox-relay /usr/local/bin/
COPY --from=build /src/LICENSE /out/THIRD-PARTY-NOTICES.txt /usr/share/doc/outbox-relay/
COPY --from=build /out/root /
COPY --from=build --chown=65532:65532 /out/lib /var/lib/outbox-relay
USER 65532:65532
WORKDIR /var/lib/outbox-relay
# Holds the checkpoint and spooled transactions. Mount a named volume: a new container gets a new anonymous one.
VOLUME /var/lib/outbox-relay
EXPOSE 9733
# Liveness, not readiness: an orchestrator must not replace a halted or paused relay. The command finds the relay by its
# configuration, so mount that at /etc/outbox-relay/outbox-relay.yaml or name it in OUTBOX_RELAY__CONFIG_FILE.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/local/bin/outbox-relay", "status", "--live"]
ENTRYPOINT ["/usr/local/bin/outbox-relay"]
CMD ["run"]
