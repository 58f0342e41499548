#!/bin/sh
# Rewrites internal/problem/testdata/status.golden from every package that has a TestStatusGolden.
set -eu
cd "$(dirname "$0")/../../.."

# Starting with an empty file removes the sections that no test writes any more.
: > internal/problem/testdata/status.golden
git grep -l --untracked 'func TestStatusGolden' -- '*/golden_test.go' | sed 's,\(.*\)/.*,./\1,' |
  UPDATE_GOLDEN=1 xargs go test -count=1 -short -vet=off -run '^TestStatusGolden$'
