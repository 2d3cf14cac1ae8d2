# Build from the root of the repository: docker build -f deploy/Dockerfile -t weir:0.1.0 .
FROM rust:1.95-bookworm AS build
WORKDIR /weir
COPY . .
RUN cargo build --release --locked --bin weir

# This image has the C libraries that weir needs, and the certificates for rediss:// and for login services.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /weir/target/release/weir /usr/local/bin/weir
# Kubernetes needs a number to see that this is not root.
USER 65532:65532
ENV WEIR_BIND=0.0.0.0:3000
EXPOSE 3000
ENTRYPOINT ["/usr/local/bin/weir"]
CMD ["serve"]
