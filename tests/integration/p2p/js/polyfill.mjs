// js-libp2p uses this function of Node.js 22, and Debian ships an older version.
Promise.withResolvers ??= () => {
  const result = {}
  result.promise = new Promise((resolve, reject) => Object.assign(result, { resolve, reject }))
  return result
}
