#!/bin/sh
# Lints the page with Biome and checks its JSDoc types with TypeScript. Needs Node.js 26 and npm.
#
# The tools are pinned in lint/package-lock.json and installed below target/. To update one, run in lint/:
#   npm install --save-exact --package-lock-only --omit-lockfile-registry-resolved NAME@VERSION
set -eu

page=$(cd "$(dirname "$0")" && pwd)
tools=$page/../target/cockpit-lint

if ! cmp -s "$page/lint/package-lock.json" "$tools/node_modules/installed.json"; then
    if ! command -v npm >/dev/null; then
        echo "$0: npm not found; install Node.js 26" >&2
        exit 2
    fi
    mkdir -p "$tools"
    cp "$page/lint/package.json" "$page/lint/package-lock.json" "$tools"
    (cd "$tools" && npm ci --include=dev --ignore-scripts --no-audit --no-fund --loglevel=error)
    # Written last, so that an interrupted installation is repeated.
    cp "$page/lint/package-lock.json" "$tools/node_modules/installed.json"
fi

cd "$page"
status=0
"$tools/node_modules/.bin/biome" lint --config-path=lint/rules.jsonc --error-on-warnings ./*.js || status=1
"$tools/node_modules/.bin/tsc" --project lint || status=1
exit $status
