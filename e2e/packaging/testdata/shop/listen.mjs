import { createServer } from 'node:http'

/** Serves a handler that returns a Response, and prints the URL as Next.js does. */
export function listen(handle) {
  const server = createServer(async (req, res) => {
    const response = await handle(req)
    res.writeHead(response.status).end(await response.text())
  })
  server.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`))
}
