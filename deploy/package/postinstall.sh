#!/bin/sh
# "outbox-relay check" tests this directory before the first start. systemd later replaces it with a link.
state=$DPKG_ROOT/var/lib/outbox-relay
[ -e "$state" ] || [ -L "$state" ] || mkdir -p "$state"

# An upgrade restarts a running relay. A first installation starts nothing, since there is no configuration yet.
if [ -z "$DPKG_ROOT" ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
  systemctl try-restart outbox-relay.service || true
fi
