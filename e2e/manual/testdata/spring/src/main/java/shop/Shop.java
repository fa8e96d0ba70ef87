package shop;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.CrossOrigin;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;

/** Reports what Spring makes of a request. It refuses a request whose Origin is neither its own nor the partner's. */
@SpringBootApplication
@RestController
@CrossOrigin("https://partner.example.com")
public class Shop {
  public static void main(String[] args) {
    SpringApplication.run(Shop.class, args);
  }

  @RequestMapping("/where")
  String where(HttpServletRequest request) {
    return request.getRequestURL() + " secure=" + request.isSecure() + " client=" + request.getRemoteAddr();
  }

  @RequestMapping("/redirect")
  void redirect(HttpServletResponse response) throws IOException {
    response.sendRedirect("/where");
  }
}
