module labapp

go 1.27
