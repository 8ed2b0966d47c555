// Keeps the files of the page, so that the till starts without its web server. The documents are not here: the edge
// stores them. vite.config.js defines VERSION and FILES in front of this text.
/* global VERSION, FILES */

const PREFIX = "till-shell-";

self.addEventListener("install", (event) => {
  event.waitUntil(caches.open(PREFIX + VERSION).then((cache) => cache.addAll(FILES)));
});

// A new version becomes active when all tabs of the old one are closed. Caches without the prefix belong to the edge.
self.addEventListener("activate", (event) => {
  const outdated = (name) => name.startsWith(PREFIX) && name !== PREFIX + VERSION;
  event.waitUntil(caches.keys().then((names) => Promise.all(names.filter(outdated).map((name) => caches.delete(name)))));
});

self.addEventListener("fetch", (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin || !FILES.includes(pathname)) return;
  const cached = caches.match(pathname, { cacheName: PREFIX + VERSION, ignoreVary: true });
  event.respondWith(cached.then((response) => response ?? fetch(event.request)));
});
