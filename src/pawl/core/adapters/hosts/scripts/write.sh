# write FILE: write stdin to FILE, and sync each block.
write() { dd bs=1M iflag=fullblock oflag=dsync status=none of="$1"; }
