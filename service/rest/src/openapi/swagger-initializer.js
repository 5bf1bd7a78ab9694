window.onload = () => {
  window.ui = SwaggerUIBundle({
    // Relative to this page, which a proxy may serve under a sub-path.
    url: new URL("../openapi.json", window.location.href).href,
    dom_id: "#swagger-ui",
    deepLinking: true,
    tryItOutEnabled: true,
    defaultModelsExpandDepth: 0,
    // By default, the document is sent to a validator on the internet.
    validatorUrl: "none",
    // Marks writes as same-origin where a proxy rewrites the Host header.
    requestInterceptor: (request) => {
      request.headers["X-Requested-With"] = "XMLHttpRequest";
      return request;
    },
    showMutatedRequest: false,
  });
};
