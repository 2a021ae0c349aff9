package main

import (
	"math/rand"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// fault is the failure that a chaos experiment has injected into this pod:
//
//	POST /fault?errors=0.05&delay=20ms    fail this fraction of requests and delay all of them
//	POST /fault                           clear the fault
var fault theFault

type theFault struct {
	sync.Mutex
	errors float64
	delay  time.Duration
}

func (f *theFault) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		reply(w, http.StatusMethodNotAllowed, map[string]any{"error": "POST /fault?errors=0.05&delay=20ms"})
		return
	}
	errors, delay := 0.0, time.Duration(0)
	var err error
	if text := r.URL.Query().Get("errors"); text != "" {
		errors, err = strconv.ParseFloat(text, 64)
	}
	if text := r.URL.Query().Get("delay"); err == nil && text != "" {
		delay, err = time.ParseDuration(text)
	}
	if err != nil {
		reply(w, http.StatusBadRequest, map[string]any{"error": err.Error()})
		return
	}
	f.Lock()
	defer f.Unlock()
	f.errors, f.delay = errors, delay
	reply(w, http.StatusOK, map[string]any{"errors": errors, "delay": delay.String()})
}

// befalls applies the fault to a request and reports whether it has sent an error response.
func (f *theFault) befalls(w http.ResponseWriter) bool {
	f.Lock()
	errors, delay := f.errors, f.delay
	f.Unlock()
	time.Sleep(delay)
	if rand.Float64() >= errors {
		return false
	}
	reply(w, http.StatusInternalServerError, map[string]any{"error": "an ordered fault"})
	return true
}
