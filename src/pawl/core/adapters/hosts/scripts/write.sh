# write FILE [BYTES]: write stdin, or at most BYTES of it, to FILE, and sync each block.
write() { dd bs=1M iflag=fullblock,count_bytes oflag=dsync status=none of="$1" ${2:+"count=$2"}; }
