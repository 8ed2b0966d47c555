// The service worker of the till keeps the files of this page too, so that the app starts offline.

export { default } from "../till/vite.config.js";
