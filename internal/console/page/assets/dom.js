export const $ = (selector, within = document) => within.querySelector(selector);

// on handles an event for all elements that match, also those that a refresh adds.
export function on(type, selector, handle) {
  document.addEventListener(type, (event) => {
    const element = event.target.closest?.(selector);
    if (element) handle(element, event);
  });
}

// remember stores a preference for later pages, and returns it. Without a value it only returns it.
export function remember(name, value) {
  try {
    if (value) localStorage.setItem(name, value);
    return localStorage.getItem(name);
  } catch {
    return value; // storage is forbidden
  }
}
