// Talks to the page's server. Every request ends, even if the server hangs.

const timeoutMs = 10000;

// Returns the JSON of the response, if it has any. A failure throws an Error whose message is fit to be shown.
async function request(path, options) {
  let response, text;
  try {
    response = await fetch(`api/${path}`, { ...options, signal: AbortSignal.timeout(timeoutMs) });
    text = await response.text();
  } catch {
    throw new Error("the shop does not respond");
  }
  if (!response.ok) throw new Error(text.trim());
  return text ? JSON.parse(text) : undefined;
}

export const get = (path) => request(path);

export const post = (path, body, headers) => request(path, { method: "POST", body: JSON.stringify(body), headers });
