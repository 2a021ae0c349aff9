module goread

go 1.27
