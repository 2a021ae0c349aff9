package main

import "time"

// durationText formats nanoseconds like a duration flag: 1m0s.
func durationText(nanos int64) string { return time.Duration(nanos).String() }
