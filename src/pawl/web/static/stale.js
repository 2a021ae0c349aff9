// Shows a warning when the page no longer receives live updates.
(() => {
  const timeoutMs = 8000;
  const notice = document.getElementById("stale");
  let timer;

  function wait() {
    timer ??= setTimeout(() => { notice.hidden = false; }, timeoutMs);
  }

  addEventListener("htmx:sse:before:connection", wait);
  addEventListener("live", () => {
    clearTimeout(timer);
    timer = undefined;
    notice.hidden = true;
  });
  wait();
})();
