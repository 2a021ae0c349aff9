# digest: print the SHA-256 of stdin.
digest() { { openssl dgst -sha256 -r 2>/dev/null || sha256sum; } | cut -d' ' -f1; }
